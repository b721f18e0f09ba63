package satoken

import (
	"cmp"
	"context"
	"crypto/sha256"
	"errors"
	"fmt"
	"io"
	"log/slog"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"google.golang.org/grpc/codes"

	"github.com/chancery-project/chancery/csr"
	"github.com/chancery-project/chancery/internal/clock"
	"github.com/chancery-project/chancery/internal/text"
)

const (
	maxToken = 16 << 10
	// leeway is how far the issuer's clock may be ahead. It does not apply to expiry.
	leeway = 30 * time.Second
)

// Config defines which tokens are accepted and how they are verified. It needs Keys, Review or both.
type Config struct {
	// Issuer is the exact "iss" of the tokens, such as https://kubernetes.default.svc.
	Issuer string
	// Additional lists the cluster's other issuers.
	Additional []Issuer
	// OtherIssuers lists the issuers of other clusters. Review is not called for their tokens, unless this cluster
	// lists the issuer too.
	OtherIssuers []string
	// Audiences lists the accepted audiences; a token needs one of them. It must not include the issuer, which is the
	// API server's audience: every pod's default token would be accepted.
	Audiences []string
	// Keys opens the issuer's JSON Web Key Set. The verifier bounds its size. If Keys is nil, nothing is cached and
	// every token goes to Review. Write access to the key set allows impersonating any workload.
	Keys func(context.Context) (io.ReadCloser, error)
	// Poll is the interval at which Run reloads Keys, minus up to 20% of jitter so that replicas do not reload in step.
	// It is required with Keys.
	Poll time.Duration
	// Review requests a TokenReview for a token that matches no key, or whose issuer is not listed. It is never called for
	// a bad signature, audience or time. Its errors are returned unchanged. If it is nil, such tokens are refused. It
	// is trusted like Keys.
	Review func(ctx context.Context, token string) (Answer, error)
	// Logger receives the results of loading keys. May be nil.
	Logger *slog.Logger
}

// Answer is the result of a successful TokenReview.
type Answer struct {
	Caller    csr.Caller // without ID, Method, Cluster and AttestedAt
	Audiences []string
}

// Verifier verifies the tokens of one cluster. It is safe for concurrent use. Until Run is called, keys are loaded on
// demand.
type Verifier struct {
	issuers       []string
	otherIssuers  []string
	ownKeys       map[string]*keyring // of additional issuers that do not share keys
	audiences     []string
	keys          *keyring // nil without Config.Keys
	requestReview func(context.Context, string) (Answer, error)
	cache         *tokenCache

	scope string // separates the cache entries of verifiers that share the cache

	hits, misses *atomic.Uint64
}

// New validates the config and returns a verifier. It does not load keys.
func New(cfg Config) (*Verifier, error) {
	if err := cfg.check(); err != nil {
		return nil, err
	}
	v := &Verifier{
		issuers: []string{cfg.Issuer}, otherIssuers: slices.Clone(cfg.OtherIssuers), ownKeys: map[string]*keyring{},
		audiences: slices.Clone(cfg.Audiences), requestReview: cfg.Review, cache: newTokenCache(maxCacheEntries),
		hits: new(atomic.Uint64), misses: new(atomic.Uint64),
	}
	if cfg.Keys != nil {
		log := cmp.Or(cfg.Logger, slog.New(slog.DiscardHandler))
		v.keys = &keyring{issuer: cfg.Issuer, open: cfg.Keys, poll: cfg.Poll, log: log}
	}
	for _, i := range cfg.Additional {
		v.issuers = append(v.issuers, i.Name)
		if i.Keys != nil {
			v.ownKeys[i.Name] = &keyring{issuer: i.Name, open: i.Keys, poll: cfg.Poll, log: v.keys.log.With("issuer", i.Name)}
		}
	}
	return v, nil
}

// For returns a verifier that accepts only tokens for another audience. It shares the keys, cache and Run of v, and
// calls ask where v would call Config.Review.
func (v *Verifier) For(audience string, ask func(ctx context.Context, token string) (Answer, error)) *Verifier {
	other := *v
	other.audiences = []string{audience}
	other.scope = audience + " "
	if v.requestReview != nil {
		other.requestReview = ask
	}
	return &other
}

func (cfg *Config) check() error {
	switch {
	case cfg.Issuer == "":
		return errors.New(
			"issuer is empty; set it to the \"iss\" of the cluster's tokens, such as https://kubernetes.default.svc")
	case len(cfg.Audiences) == 0:
		return errors.New("audiences is empty; list the accepted token audiences, such as istio-ca")
	case slices.Contains(cfg.Audiences, ""):
		return errors.New("audiences has an empty entry")
	case slices.Contains(cfg.Audiences, cfg.Issuer):
		return fmt.Errorf(
			"audiences has the issuer %q, which is the API server's own audience: every pod's default token would "+
				"be accepted; use a dedicated audience, such as istio-ca", cfg.Issuer)
	case cfg.Keys == nil && cfg.Review == nil:
		return errors.New("neither keys nor TokenReview is configured; one is required to verify tokens")
	case cfg.Keys != nil && cfg.Poll < time.Second:
		return errors.New("poll must be at least 1s")
	}
	return cfg.checkAdditional()
}

// Run reloads the keys and sweeps the cache until ctx is canceled. It always returns nil.
func (v *Verifier) Run(ctx context.Context) error {
	var wg sync.WaitGroup
	wg.Go(func() { v.cache.sweep(ctx) })
	if v.keys != nil {
		wg.Go(func() { v.keys.run(ctx) })
	}
	for _, keys := range v.ownKeys {
		wg.Go(func() { keys.run(ctx) })
	}
	wg.Wait()
	return nil
}

// Load loads the main issuer's keys now. On an error, the previous keys stay in use.
func (v *Verifier) Load(ctx context.Context) error {
	if v.keys == nil {
		return nil
	}
	return v.keys.reload(ctx, v.keys.last.Load())
}

// Ready returns an error if keys are configured but not loaded. An additional issuer that is unreachable affects only
// its own tokens.
func (v *Verifier) Ready() error {
	if v.keys == nil {
		return nil
	}
	return v.keys.ready()
}

// Stale returns why the keys in use could not be loaded again for at least d, or nil.
func (v *Verifier) Stale(d time.Duration) error {
	if v.keys == nil || v.keys.current() == nil || time.Since(time.Unix(v.keys.loaded.Load(), 0)) < d {
		return nil
	}
	if a := v.keys.last.Load(); a != nil {
		return a.err
	}
	return nil
}

// Stats holds a verifier's counters and the state of its keys.
type Stats struct {
	Hits, Misses uint64    // cache lookups
	Keys         int       // keys in use
	Loaded       time.Time // when they were last loaded; zero if never
}

// Stats returns the current statistics.
func (v *Verifier) Stats() Stats {
	s := Stats{Hits: v.hits.Load(), Misses: v.misses.Load()}
	if v.keys != nil {
		s.Keys = len(v.keys.current())
		if at := v.keys.loaded.Load(); at != 0 {
			s.Loaded = time.Unix(at, 0)
		}
	}
	return s
}

// Verify returns the caller that a token identifies, without ID, Method, Cluster and AttestedAt. Errors are of type
// *csr.Denial, provided that Review's are, and never quote the token.
func (v *Verifier) Verify(ctx context.Context, token string, now time.Time) (csr.Caller, error) {
	return v.VerifySince(ctx, token, now, now)
}

// VerifySince is like Verify, but also accepts a token that was valid at since and has expired by now. The result's
// Expiry is then in the past.
func (v *Verifier) VerifySince(ctx context.Context, token string, since, now time.Time) (csr.Caller, error) {
	t, err := v.lookup(ctx, token, since, now)
	if err != nil {
		return csr.Caller{}, err
	}
	if err := v.checkAudienceAndTimes(t, since, now); err != nil {
		return csr.Caller{}, err
	}
	caller := t.caller
	caller.Expiry = t.expires
	return caller, nil
}

// verifiedToken holds the claims of a token that passed a signature check or a TokenReview. It is immutable once
// cached.
type verifiedToken struct {
	caller     csr.Caller
	audiences  []string
	expires    time.Time
	notBefore  time.Time // the later of nbf and iat
	unlisted   bool      // its issuer is not configured, so it needs a TokenReview
	key        *key      // nil after a TokenReview
	cacheUntil time.Time
}

// lookup returns a token from the cache, or verifies and caches it.
func (v *Verifier) lookup(ctx context.Context, token string, since, now time.Time) (*verifiedToken, error) {
	if len(token) > maxToken {
		return nil, refuse(csr.ReasonTokenMalformed, "the token is %d bytes long; at most %d are allowed", len(token),
			maxToken)
	}
	if v.keys == nil {
		p, err := parseToken(token)
		if err != nil {
			return nil, err
		}
		return v.review(ctx, p, since, now)
	}
	d := digest(sha256.Sum256([]byte(token)))
	if v.scope != "" { // a TokenReview answers for one audience only
		d = sha256.Sum256(append([]byte(v.scope), d[:]...))
	}
	if t := v.cache.get(&d, now); t != nil {
		v.hits.Add(1)
		return t, nil
	}
	v.misses.Add(1)
	p, err := parseToken(token)
	if err != nil {
		return nil, err
	}
	t, err := v.verify(ctx, p, since, now)
	if err != nil {
		return nil, err
	}
	v.cache.put(&d, t)
	return t, nil
}

// verify checks a token's signature and claims with the issuer's keys, and falls back to a TokenReview where that is
// allowed.
func (v *Verifier) verify(ctx context.Context, p *parsedToken, since, now time.Time) (*verifiedToken, error) {
	k, err := v.findKey(ctx, p)
	if err != nil {
		if v.requestReview != nil {
			return v.review(ctx, p, since, now)
		}
		return nil, err
	}
	payload, err := p.verify(k)
	if err != nil {
		return nil, err
	}
	t, err := v.readClaims(payload)
	if err != nil {
		return nil, err
	}
	if t.unlisted {
		return v.review(ctx, p, since, now)
	}
	t.key = k
	t.cacheUntil = clock.Earlier(t.expires, now.Add(maxCacheAge))
	return t, nil
}

func (v *Verifier) findKey(ctx context.Context, p *parsedToken) (*key, error) {
	if p.jws == nil {
		return nil, refuse(csr.ReasonTokenKey, "no key has the token's algorithm %.40q", p.alg)
	}
	return v.keysFor(p).find(ctx, p.kid, p.alg)
}

// review verifies a token with a TokenReview. Its unverified claims are used only to refuse it early, so that a token
// of another cluster, for another audience or outside its validity is never sent. The caller's identity comes from the
// review.
func (v *Verifier) review(ctx context.Context, p *parsedToken, since, now time.Time) (*verifiedToken, error) {
	t, err := v.readClaims(p.payload)
	if err != nil {
		return nil, err
	}
	if err := v.checkAudienceAndTimes(t, since, now); err != nil {
		return nil, err
	}
	answer, err := v.requestReview(ctx, p.token)
	if err != nil {
		return nil, err
	}
	t.caller = answer.Caller
	t.audiences = answer.Audiences
	t.cacheUntil = clock.Earlier(t.expires, now.Add(maxCacheAge))
	return t, nil
}

// checkAudienceAndTimes runs on every call, also for cached tokens.
func (v *Verifier) checkAudienceAndTimes(t *verifiedToken, since, now time.Time) error {
	if !slices.ContainsFunc(t.audiences, func(a string) bool { return slices.Contains(v.audiences, a) }) {
		return refuse(csr.ReasonTokenAudience, "the token's audience is %.200q; expected one of %q",
			t.audiences, v.audiences)
	}
	if !now.Before(t.expires) && !t.validAt(since) {
		return Expired(t.expires)
	}
	if now.Add(leeway).Before(t.notBefore) {
		return refuse(csr.ReasonTokenExpired, "the token is not valid before %s; check for clock skew",
			text.Time(t.notBefore))
	}
	return nil
}

func (t *verifiedToken) validAt(at time.Time) bool {
	return at.Before(t.expires) && !at.Add(leeway).Before(t.notBefore)
}

// Expired returns the denial for a token that expired at the given time.
func Expired(at time.Time) error {
	return refuse(csr.ReasonTokenExpired, "the token expired at %s", text.Time(at))
}

// refuse returns the denial of a token. Its detail must not quote the token.
func refuse(reason, format string, args ...any) error {
	return &csr.Denial{Code: codes.Unauthenticated, Reason: reason, Detail: fmt.Sprintf(format, args...)}
}
