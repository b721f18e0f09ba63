package kubeauth

import (
	"context"
	"crypto/sha256"
	"crypto/x509"
	"errors"
	"maps"
	"regexp"
	"sync"
	"time"

	"golang.org/x/sync/singleflight"
	"golang.org/x/time/rate"

	"github.com/chancery-project/chancery/admin/access"
	"github.com/chancery-project/chancery/api/roles"
	"github.com/chancery-project/chancery/kube"
)

const (
	// recheckAfter is how long the removal of a binding or a session may go unnoticed.
	recheckAfter  = 2 * time.Second
	lookupTimeout = 5 * time.Second
	// lookupRate and lookupBurst bound the lookups for callers who have no role yet.
	lookupRate, lookupBurst = 5, 50
	maxSessions             = 1024
)

// sessionName matches the name of a session's CertificateSigningRequest: the prefix and 16 random bytes in hex.
var sessionName = regexp.MustCompile("^" + roles.SessionPrefix + "[0-9a-f]{32}$")

// verbs has the RBAC verb that grants each role.
var verbs = map[roles.Role]string{roles.Viewer: roles.VerbView, roles.Admin: roles.VerbAdmin}

// user is a verified session.
type user struct {
	access.Caller
	checked, expires time.Time
}

// Authenticator verifies sessions, and remembers those that have a role. These are rechecked outside the rate limit,
// so that other callers cannot lock out an admin at work. Refusals are not remembered, so a new binding works at once.
type Authenticator struct {
	Now func() time.Time // the clock; tests replace it before the first call
	// ScopesOf returns the scopes that list a user. It is optional, and set before the first call.
	ScopesOf func(user string, groups []string) []string

	reviewer *reviewer
	limit    *rate.Limiter
	lookups  singleflight.Group

	mu    sync.Mutex      // guards known
	known map[string]user // by session name and key
}

// New returns an Authenticator for the cluster of a kubeconfig or, if that is empty, of the pod. It sends no request.
func New(cluster *kube.API) *Authenticator {
	return &Authenticator{
		reviewer: newReviewer(cluster), Now: time.Now, limit: rate.NewLimiter(lookupRate, lookupBurst),
		known: map[string]user{},
	}
}

// Authenticate returns the user of the session that a call names, as kubernetes:USER.
func (a *Authenticator) Authenticate(ctx context.Context, p access.Peer) (access.Caller, error) {
	names := p.Metadata.Get(roles.SessionHeader)
	switch {
	case len(names) == 0:
		return access.Caller{}, access.ErrNoCredential
	case len(names) > 1 || !sessionName.MatchString(names[0]):
		return access.Caller{}, refuse("admin_unknown_session", "has an invalid name")
	case len(p.Chain) == 0:
		return access.Caller{}, refuse("admin_wrong_key", "needs a client certificate for its key")
	}
	u, err := a.verify(ctx, names[0], p.Chain[0])
	return u.Caller, err
}

// verify returns the user of a session, whose key the caller has proved to hold by presenting leaf.
func (a *Authenticator) verify(ctx context.Context, name string, leaf *x509.Certificate) (user, error) {
	sum := sha256.Sum256(leaf.RawSubjectPublicKeyInfo)
	id := name + string(sum[:])
	now := a.Now()
	a.mu.Lock()
	u, known := a.known[id]
	a.mu.Unlock()
	if known && now.Before(u.expires) && now.Sub(u.checked) < recheckAfter {
		return u, nil
	}
	result := a.lookups.DoChan(id, func() (any, error) {
		if !known && !a.limit.AllowN(now, 1) {
			return user{}, &access.Refusal{
				Reason: "admin_rate_limited", Temporary: true,
				Message: "the server is checking too many new Kubernetes sessions; retry in a few seconds",
			}
		}
		u, err := a.lookup(context.WithoutCancel(ctx), name, leaf, now)
		// A temporary failure says nothing about the session, so its entry stays as it is.
		if r, refused := errors.AsType[*access.Refusal](err); !refused || !r.Temporary {
			a.remember(id, u, now)
		}
		return u, err
	})
	select {
	case r := <-result:
		return r.Val.(user), r.Err
	case <-ctx.Done():
		return user{}, unavailable(ctx.Err())
	}
}

// lookup reads a session from the API server, and finds the highest role that RBAC gives its user. The user's scopes
// apply only if RBAC also grants the verb manage.
func (a *Authenticator) lookup(ctx context.Context, name string, leaf *x509.Certificate, now time.Time) (user, error) {
	ctx, cancel := context.WithTimeout(ctx, lookupTimeout)
	defer cancel()
	session, err := a.reviewer.session(ctx, name, leaf.PublicKey, now)
	if err != nil {
		return user{}, err
	}
	u := user{checked: now, expires: session.CreationTimestamp.Add(roles.SessionLifetime)}
	u.Name = "kubernetes:" + session.Spec.Username
	for _, role := range []roles.Role{roles.Admin, roles.Viewer} {
		if allowed, err := a.reviewer.allowed(ctx, session.Spec, verbs[role]); err != nil {
			return user{}, err
		} else if allowed {
			u.Role = role
			break
		}
	}
	if a.ScopesOf == nil || u.Role == roles.Admin {
		return u, nil
	}
	if scopes := a.ScopesOf(session.Spec.Username, session.Spec.Groups); len(scopes) > 0 {
		if allowed, err := a.reviewer.allowed(ctx, session.Spec, roles.VerbManage); err != nil {
			return user{}, err
		} else if allowed {
			u.Role = max(u.Role, roles.Scoped)
			u.Scopes = scopes
		}
	}
	return u, nil
}

// remember keeps a session that has a role, if there is room, and forgets any other.
func (a *Authenticator) remember(id string, u user, now time.Time) {
	a.mu.Lock()
	defer a.mu.Unlock()
	maps.DeleteFunc(a.known, func(other string, u user) bool { return other == id || !now.Before(u.expires) })
	if u.Role != 0 && len(a.known) < maxSessions {
		a.known[id] = u
	}
}
