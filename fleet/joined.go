package fleet

import (
	"cmp"
	"context"
	"crypto/sha256"
	"crypto/subtle"
	"errors"
	"fmt"
	"slices"
	"time"

	"google.golang.org/grpc/codes"

	"github.com/chancery-project/chancery/ca/audit"
	"github.com/chancery-project/chancery/ca/authority"
	"github.com/chancery-project/chancery/ca/document"
	"github.com/chancery-project/chancery/ca/replica"
	"github.com/chancery-project/chancery/csr"
	"github.com/chancery-project/chancery/internal/text"
	"github.com/chancery-project/chancery/trust"
)

// keyCredential starts the CredentialID of a joined server. Its CA pin follows.
const keyCredential = "key="

// joinedServers authenticates the clusters that an admin has added. It implements csr.JoinedServers.
type joinedServers struct {
	domain    trust.Domain
	authority *authority.Manager
	log       *audit.Log
}

// Authenticate identifies a cluster by its signed token; see join_token.go. The first call with a valid join token
// stores the caller's key. It implements csr.JoinedServers.
func (s joinedServers) Authenticate(ctx context.Context, token string) (csr.Caller, error) {
	c, err := parseSigned(token)
	if err != nil {
		return csr.Caller{}, unauthenticated(csr.ReasonTokenMalformed, "%v", err)
	}
	doc := s.authority.Document()
	now := time.Now()
	joined, err := checkClaims(doc.Of(s.domain), c, now)
	if err == nil && !joined {
		err = s.useJoinToken(ctx, c, now)
	}
	if err != nil {
		return csr.Caller{}, err
	}
	return csr.Caller{
		ID: joinedID(doc, s.domain, c.Cluster), Cluster: c.Cluster,
		CredentialID: keyCredential + trust.KeyFingerprint(c.Key),
	}, nil
}

func unauthenticated(reason, format string, args ...any) error {
	return &csr.Denial{Code: codes.Unauthenticated, Reason: reason, Detail: fmt.Sprintf(format, args...)}
}

// checkClaims accepts the key with which the cluster has joined, and then returns true. It accepts another key only
// with a valid, unused join token, and then returns false.
func checkClaims(s *document.DomainState, c claims, now time.Time) (joined bool, _ error) {
	x := s.Downstream.Get(c.Cluster, document.JoinedAccount)
	sum := sha256.Sum256([]byte(c.Join))
	switch {
	case s.BundleKey == nil || !namesParent(s, c.Parent):
		return false, unauthenticated(csr.ReasonTokenMalformed, "the token of cluster %s is for another parent", c.Cluster)
	case c.Time < now.Add(-maxSkew).Unix() || c.Time > now.Add(maxSkew).Unix():
		return false, unauthenticated(csr.ReasonTokenExpired, "the clock of cluster %s is more than %s off",
			c.Cluster, text.FlagValue(maxSkew))
	case x == nil || x.Join == nil:
		return false, unauthenticated(csr.ReasonJoinToken,
			"cluster %s was not added; run `chancery downstream add %[1]s --server HOST:PORT`", c.Cluster)
	case x.Join.Pin == trust.KeyFingerprint(c.Key):
		return true, nil
	case subtle.ConstantTimeCompare(sum[:], x.Join.Token) != 1:
		return false, unauthenticated(csr.ReasonJoinToken,
			"cluster %s has not joined with this key, and sent no join token or a replaced one", c.Cluster)
	case x.Join.Joined():
		return false, unauthenticated(csr.ReasonTokenReplayed, "the CA with key %s has used the join token of cluster "+
			"%s; if that was an earlier installation, add the cluster again with --replace", x.Join.Pin, c.Cluster)
	case !now.Before(x.Join.Expires):
		return false, unauthenticated(csr.ReasonTokenExpired, "the join token of cluster %s expired at %s; add "+
			"the cluster again", c.Cluster, text.Time(x.Join.Expires))
	case !x.Forgotten.IsZero():
		return false, unauthenticated(csr.ReasonJoinToken, "cluster %s was forgotten before it joined", c.Cluster)
	// A copy of the cluster may have that key too.
	case x.Join.Refuses(trust.KeyFingerprint(c.Key)) || s.Fleet.Refuses(trust.KeyFingerprint(c.Key)):
		return false, unauthenticated(csr.ReasonKeyReplaced, "an admin has replaced this key of cluster %s; its "+
			"servers make another", c.Cluster)
	}
	return false, nil
}

// namesParent reports whether pin is that of this CA's bundle key, or of one of its predecessors. A key that the
// recovery key has overruled does not count, because a token for it may have been given to a thief.
func namesParent(s *document.DomainState, pin string) bool {
	return pin == s.BundleKey.Pin() || slices.Contains(s.History().Predecessors(s.BundleKey.Public), pin)
}

// useJoinToken binds a cluster's record to the caller's key. The document's compare-and-swap admits only one key.
func (s joinedServers) useJoinToken(ctx context.Context, c claims, now time.Time) error {
	pin := trust.KeyFingerprint(c.Key)
	err := s.log.Append(audit.Record{
		Event: audit.Admin, Actor: "cluster " + c.Cluster, Detail: "joining with its join token, as the CA with key " + pin,
	})
	if err == nil {
		err = s.authority.Change(ctx, func(next *document.Document) error {
			state := next.State(s.domain)
			if joined, err := checkClaims(state, c, now); err != nil || joined {
				return cmp.Or(err, replica.ErrUnchanged)
			}
			x := state.Downstream.Get(c.Cluster, document.JoinedAccount)
			join := *x.Join
			join.Pin = pin
			x.Join = &join
			return nil
		})
	}
	if denial, is := errors.AsType[*csr.Denial](err); is {
		return denial
	} else if err != nil {
		return &csr.Denial{Code: codes.Unavailable, Reason: csr.ReasonNotReady, RetryAfter: time.Second,
			Detail: fmt.Sprintf("cannot record that cluster %s has joined: %v", c.Cluster, err)}
	}
	return nil
}

// MaxLifetime returns the longest lifetime of the issuers of a cluster that an admin has added, or 0 for any other. It
// implements csr.JoinedServers.
func (s joinedServers) MaxLifetime(cluster string) time.Duration {
	x := s.authority.Document().Of(s.domain).Downstream.Get(cluster, document.JoinedAccount)
	if x == nil || x.Join == nil {
		return 0
	}
	return x.Join.MaxLifetime
}

// checkKey refuses a joined server that an admin has replaced since it authenticated.
func checkKey(s *document.DomainState, k key, credential string) *csr.Denial {
	x := s.Downstream.Get(k.cluster, k.account)
	hasCurrentKey := x != nil && x.Join.Joined() && credential == keyCredential+x.Join.Pin
	if k.account != document.JoinedAccount || hasCurrentKey {
		return nil
	}
	return &csr.Denial{Code: codes.PermissionDenied, Reason: csr.ReasonIdentity, Detail: fmt.Sprintf(
		"an admin of the parent has replaced cluster %s; install its new join token", k.cluster)}
}
