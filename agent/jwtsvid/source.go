package jwtsvid

import (
	"context"
	"crypto/x509"
	"errors"
	"fmt"
	"log/slog"
	"slices"
	"strconv"
	"time"

	"golang.org/x/time/rate"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	"github.com/chancery-project/chancery/api/chanceryv1"
	"github.com/chancery-project/chancery/ca/closures"
	"github.com/chancery-project/chancery/internal/clock"
	"github.com/chancery-project/chancery/internal/oidc"
	"github.com/chancery-project/chancery/internal/text"
	"github.com/chancery-project/chancery/sync/client"
	"github.com/chancery-project/chancery/trust"
)

const (
	// maxIdentityCalls is one identity's share of maxCalls, and maxPending the limit of its calls that wait or run.
	maxIdentityCalls = 64
	maxPending       = 1024

	signTimeout = 15 * time.Second
	// renewalWait is how long a renewal may delay callers that can get the previous token instead.
	renewalWait = 500 * time.Millisecond
	// retryDelay is how long a token is served from the cache after its renewal failed.
	retryDelay = 2 * time.Second
	// keyWait is how long a token waits for its key to arrive over Sync.
	keyWait = 5 * time.Second
	// minRemaining is the lifetime that a cached token needs to reach its recipient.
	minRemaining = time.Second

	reasonDisabled = "JWT_NOT_ENABLED" // of the server's refusal
)

// Signer is the part of client.Client that a Source uses.
type Signer interface {
	SignJWT(context.Context, *chanceryv1.SignJWTRequest) (*chanceryv1.SignJWTResponse, error)
	Revoked(leaf *x509.Certificate) bool
}

// Identity selects an identity, as a certificate request does.
type Identity struct {
	ID           trust.ID
	PodUID       string // in node mode
	Registration string // in machine mode
}

// Config holds what the identities of one client share.
type Config struct {
	Cache       *Cache
	Bundles     *Bundles
	Revocations *closures.Tracker
}

// Source serves the JWT profile of the Workload API for one identity. It implements sds.JWTSource and sds.JWTKeys.
type Source struct {
	config   Config
	ctx      context.Context
	identity Identity
	signer   Signer
	logger   *slog.Logger
	warn     rate.Sometimes
	slots    chan struct{} // a semaphore

	// Cache.mu guards these.
	tokens  tokens
	pending map[string]*call
}

// call is a request to a server, shared by concurrent callers. Its result may be read once done is closed.
type call struct {
	started time.Time
	done    chan struct{}
	entry   *entry
	err     error // a gRPC status
}

// NewSource returns the source of an identity. Canceling ctx drops its tokens and stops its calls.
func (c Config) NewSource(ctx context.Context, id Identity, signer Signer, logger *slog.Logger) *Source {
	s := &Source{
		config: c, ctx: ctx, identity: id, signer: signer, logger: logger, warn: rate.Sometimes{Interval: time.Minute},
		slots: make(chan struct{}, maxIdentityCalls), pending: map[string]*call{},
	}
	context.AfterFunc(ctx, func() {
		c.Cache.mu.Lock()
		defer c.Cache.mu.Unlock()
		c.Cache.clear(&s.tokens)
	})
	return s
}

// Domain implements sds.JWTKeys.
func (s *Source) Domain() trust.Domain { return s.identity.ID.Domain() }

// Bundles implements sds.JWTKeys.
func (s *Source) Bundles(ctx context.Context) (map[trust.Domain][]byte, <-chan struct{}) {
	sets := s.config.Bundles.first(ctx)
	return sets.encoded, sets.replaced
}

// LastRestore implements sds.Restores.
func (s *Source) LastRestore() (time.Time, <-chan struct{}) {
	list, changed := s.config.Revocations.Current()
	return list.Restored, changed
}

// Validate implements sds.JWTKeys.
func (s *Source) Validate(ctx context.Context, token, audience string) (trust.ID, map[string]any, error) {
	sets := s.config.Bundles.first(ctx)
	if !sets.known {
		return trust.ID{}, nil, status.Error(codes.Unavailable, "the agent has no JWT bundles from a server yet")
	}
	revoked := awaitRevocations(ctx, s.config.Revocations)
	if !revoked.Known() {
		return trust.ID{}, nil, status.Error(codes.Unavailable, "the agent has no revocations from a server yet")
	}
	id, claims, why := sets.validate(token, audience, time.Now())
	if why == nil {
		issued, _ := claims["iat"].(float64) // a token without it cannot show that it follows a restore
		why = checkRevoked(revoked, id, time.Unix(int64(issued), 0))
	}
	if why != nil {
		s.config.Cache.validations.WithLabelValues(why.reason).Inc()
		return trust.ID{}, nil, status.Errorf(codes.InvalidArgument,
			"invalid JWT-SVID (%s): %s", why.reason, why.detail)
	}
	s.config.Cache.validations.WithLabelValues("ok").Inc()
	return id, claims, nil
}

// Token returns a JWT-SVID for the audiences, and its subject. current is the identity's X.509-SVID.
func (s *Source) Token(ctx context.Context, current *trust.Identity, audiences []string) (trust.ID, string, error) {
	e, result, err := s.token(ctx, current, audiences)
	if status.Code(err) == codes.PermissionDenied {
		result = "denied"
	} else if err != nil {
		result = "error"
	}
	s.config.Cache.fetches.WithLabelValues(result).Inc()
	if err != nil {
		return trust.ID{}, "", err
	}
	return e.subject, e.token, nil
}

var errBusy = status.Error(codes.Unavailable, "too many JWT-SVIDs are being requested for this identity; retry")

// token returns a token, and its origin for the metrics. It is "cached" until half of its lifetime has passed. After
// that the caller joins or starts a request, which gives a "signed" one. If that fails or is slow, the old token is
// returned as "stale" while it remains usable.
func (s *Source) token(ctx context.Context, current *trust.Identity, audiences []string) (*entry, string, error) {
	key := cacheKey(current.ID.Domain(), audiences)
	cache := s.config.Cache
	cache.mu.Lock()
	old := s.lookup(key, current)
	if old != nil && time.Now().Before(old.renewAt) {
		cache.mu.Unlock()
		return old, "cached", nil
	}
	c := s.pending[key]
	if c == nil && len(s.pending) < maxPending {
		c = &call{started: time.Now(), done: make(chan struct{})}
		s.pending[key] = c
		go s.run(c, key, current.Leaf(), audiences)
	}
	cache.mu.Unlock()

	err := errBusy
	if c != nil {
		if err = c.wait(ctx, old); err == nil {
			return c.entry, "signed", nil
		}
	}
	cache.mu.Lock()
	defer cache.mu.Unlock()
	if old = s.lookup(key, current); old != nil { // looked up again, because a denial drops the old token
		return old, "stale", nil
	}
	return nil, "", err
}

// wait returns the call's error. If old is a token that will outlast the wait, it gives up renewalWait after the call's
// start.
func (c *call) wait(ctx context.Context, old *entry) error {
	var slow <-chan time.Time
	if old != nil && time.Until(old.expires) > minRemaining+2*renewalWait {
		slow = time.After(time.Until(c.started.Add(renewalWait)))
	}
	select {
	case <-c.done:
		return c.err
	case <-slow:
		return status.Error(codes.Unavailable, "no server has renewed the JWT-SVID yet; retry")
	case <-ctx.Done():
		return status.FromContextError(ctx.Err()).Err()
	}
}

// cacheKey identifies a set of audiences, as in "example.org 2:db 3:web". It includes the trust domain, so that tokens
// migrate with the X.509-SVID.
func cacheKey(domain trust.Domain, audiences []string) string {
	key := []byte(domain.String())
	for _, a := range slices.Sorted(slices.Values(audiences)) {
		key = append(strconv.AppendInt(append(key, ' '), int64(len(a)), 10), ':')
		key = append(key, a...)
	}
	return string(key)
}

// lookup returns the cached token, if it may still be handed out. Cache.mu is held.
func (s *Source) lookup(key string, current *trust.Identity) *entry {
	e := s.tokens.get(key)
	if e == nil {
		return nil
	}
	revoked := func(leaf *x509.Certificate) bool {
		return current.Bundle.FileCRLs().Check(leaf) != nil || s.signer.Revoked(leaf)
	}
	expiring := time.Until(e.expires) < minRemaining
	clockSetBack := clock.Jump(e.received, time.Now()) < -clock.Tolerance // the server's may have been ahead too
	keyWithdrawn := !s.config.Bundles.current.Load().has(e.subject.Domain(), e.keyID)
	svidRevoked := revoked(e.leaf) || (e.leaf != current.Leaf() && revoked(current.Leaf()))
	list, _ := s.config.Revocations.Current()
	refused := checkRevoked(list, e.subject, e.issued) != nil
	if s.ctx.Err() != nil || expiring || clockSetBack || keyWithdrawn || svidRevoked || refused {
		s.config.Cache.remove(&s.tokens, s.tokens.byKey[key])
		return nil
	}
	return e
}

// run completes a call. It outlives its first caller, since others may wait for it.
func (s *Source) run(c *call, key string, leaf *x509.Certificate, audiences []string) {
	defer close(c.done)
	e, err := s.sign(audiences)
	if err != nil {
		c.err = statusOf(err)
		s.warn.Do(func() {
			s.logger.Warn("cannot get a JWT-SVID", "spiffe_id", s.identity.ID.String(), "reason", err.Error())
		})
	}
	cache := s.config.Cache
	cache.mu.Lock()
	defer cache.mu.Unlock()
	delete(s.pending, key)
	switch {
	case s.ctx.Err() != nil:
		c.err = status.Error(codes.Unavailable, "the identity was withdrawn, or the agent is shutting down")
	case err == nil:
		e.key = key
		e.leaf = leaf
		c.entry = e
		cache.put(&s.tokens, e)
	case status.Code(c.err) == codes.PermissionDenied:
		cache.clear(&s.tokens)
	default:
		if old := s.tokens.get(key); old != nil {
			old.renewAt = time.Now().Add(retryDelay)
		}
	}
}

// sign gets a token whose key this agent serves.
func (s *Source) sign(audiences []string) (*entry, error) {
	ctx, cancel := context.WithTimeout(s.ctx, signTimeout)
	defer cancel()
	for retried := false; ; retried = true {
		resp, err := s.request(ctx, audiences)
		if err != nil {
			return nil, err
		}
		e, err := s.entryOf(resp)
		if err != nil {
			return nil, err
		}
		// The key may be new to this agent, or have been tainted since it signed. A change of the bundles resolves the
		// first case, and a second request the other.
		served := func(k *keySets) bool { return k.has(e.subject.Domain(), e.keyID) }
		timeout := renewalWait
		if retried {
			timeout = keyWait
		}
		if served(s.config.Bundles.await(ctx, timeout, served)) {
			return e, nil
		}
		if retried {
			return nil, fmt.Errorf("the server signs with key %.100q, which is not in this agent's JWT bundle of %s",
				e.keyID, e.subject.Domain())
		}
	}
}

// request calls a server once both the identity and the agent have a free slot.
func (s *Source) request(ctx context.Context, audiences []string) (*chanceryv1.SignJWTResponse, error) {
	for _, slots := range []chan struct{}{s.slots, s.config.Cache.calls} {
		select {
		case slots <- struct{}{}:
			defer func() { <-slots }()
		case <-ctx.Done():
			return nil, fmt.Errorf("waiting for other requests to a server: %w", ctx.Err())
		}
	}
	began := time.Now()
	id := s.identity
	resp, err := s.signer.SignJWT(ctx, &chanceryv1.SignJWTRequest{
		SpiffeId: id.ID.String(), PodUid: id.PodUID, Registration: id.Registration, Audiences: audiences,
	})
	if err == nil {
		s.config.Cache.latency.Observe(time.Since(began).Seconds())
	}
	return resp, err
}

// entryOf checks a server's response, and returns its token as a cache entry that is renewed at half of its lifetime.
func (s *Source) entryOf(resp *chanceryv1.SignJWTResponse) (*entry, error) {
	subject, err := trust.ParseID(resp.GetSpiffeId())
	now := time.Now().Round(0) // by the wall clock, which includes a suspension
	expires := resp.GetExpires().AsTime()
	issued := issuedAt(resp.GetToken())
	switch {
	case err != nil || subject.Path() != s.identity.ID.Path():
		return nil, fmt.Errorf("the server signed a token for %.200q instead of %s", resp.GetSpiffeId(), s.identity.ID)
	case resp.GetToken() == "" || len(resp.GetToken()) > MaxToken:
		return nil, fmt.Errorf("the server returned a token of %d bytes", len(resp.GetToken()))
	case !now.Before(expires):
		return nil, fmt.Errorf("the server returned a token that expired at %s; check both clocks", text.Time(expires))
	case clock.Future(issued, now):
		return nil, fmt.Errorf("the server returned a token that is dated %s, in the future; check both clocks",
			text.Time(issued))
	}
	return &entry{
		token: resp.GetToken(), keyID: resp.GetKeyId(), subject: subject, issued: issued,
		expires: expires, renewAt: now.Add(expires.Sub(now) / 2), received: time.Now(),
	}, nil
}

// issuedAt returns the claim iat of a token from a server, or the start of Unix time if there is none.
func issuedAt(token string) time.Time {
	var claims struct {
		IssuedAt int64 `json:"iat"`
	}
	_ = oidc.UnverifiedClaims(token, &claims)
	return time.Unix(claims.IssuedAt, 0)
}

// statusOf converts the error of a request into one of the codes of the Workload Endpoint standard.
func statusOf(err error) error {
	r, refused := errors.AsType[*client.Refused](err)
	switch {
	case !refused:
		return status.Error(codes.Unavailable, "the agent cannot get a JWT-SVID from a server; see its log")
	case r.Reason == reasonDisabled:
		return status.Error(codes.Unimplemented, r.Message)
	case r.Code == codes.PermissionDenied:
		return status.Errorf(r.Code, "no identity issued: %v", r)
	case r.Code == codes.InvalidArgument:
		return status.Error(r.Code, r.Message)
	}
	return status.Error(codes.Unavailable, r.Error())
}
