package jwt

import (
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
	"github.com/chancery-project/chancery/internal/text"
)

const (
	maxToken = 16 << 10
	// leeway is how far the issuer's clock may be ahead of ours; expiry has none.
	leeway = 30 * time.Second
)

// Config says which tokens are accepted and how they are verified. It needs Keys, Ask or both.
type Config struct {
	// Issuer is the exact "iss" of the tokens, such as https://kubernetes.default.svc.
	Issuer string
	// Additional lists the cluster's other issuers.
	Additional []Issuer
	// Foreign lists the issuers of other clusters. Ask is not called for their tokens, unless they are also ours.
	Foreign []string
	// Audiences holds what tokens must be meant for; one of them is enough. The issuer itself is refused here: it is
	// the audience of the API server, so every pod's default token would do.
	Audiences []string
	// Keys opens the issuer's JSON Web Key Set, whose size is bounded here. Nil: no keys are used and no verdict is
	// cached; each call asks. Trusted: who can change what it reads can be anybody.
	Keys func(context.Context) (io.ReadCloser, error)
	// Poll is how often Run opens Keys, less up to a fifth at random so that replicas do not do it in step. Needed with
	// Keys.
	Poll time.Duration
	// Ask asks the API server about a token that no key fits, or whose issuer is not listed. It is never called for a
	// bad signature, audience or time. Its errors go to the caller as they are. Nil: such tokens are refused.
	// Trusted like Keys.
	Ask func(ctx context.Context, token string) (Answer, error)
	// Logger is for what happens apart from calls. Nil: nothing is logged.
	Logger *slog.Logger
}

// Answer is what an issuer says of a token that it vouches for.
type Answer struct {
	Caller    csr.Caller // without ID, Method, Cluster and AttestedAt
	Audiences []string
}

// Verifier verifies the tokens of one issuer. It is safe for concurrent use. Until Run runs, keys are fetched as calls
// need them.
type Verifier struct {
	issuers   []string
	foreign   []string
	ownKeys   map[string]*keyring // of additional issuers that do not share keys
	audiences []string
	keys      *keyring // nil without Config.Keys
	ask       func(context.Context, string) (Answer, error)
	cache     *tokenCache

	scope string // separates the cache entries of verifiers that share the cache

	hits, misses *atomic.Uint64
}

// New checks the configuration. It loads no keys yet.
func New(cfg Config) (*Verifier, error) {
	if err := cfg.check(); err != nil {
		return nil, err
	}
	v := &Verifier{
		issuers: []string{cfg.Issuer}, foreign: slices.Clone(cfg.Foreign), ownKeys: map[string]*keyring{},
		audiences: slices.Clone(cfg.Audiences), ask: cfg.Ask, cache: newTokenCache(maxCacheEntries),
		hits: new(atomic.Uint64), misses: new(atomic.Uint64),
	}
	if cfg.Keys != nil {
		v.keys = &keyring{open: cfg.Keys, poll: cfg.Poll, log: cfg.Logger}
		if cfg.Logger == nil {
			v.keys.log = slog.New(slog.DiscardHandler)
		}
	}
	for _, i := range cfg.Additional {
		v.issuers = append(v.issuers, i.Name)
		if i.Keys != nil {
			v.ownKeys[i.Name] = &keyring{open: i.Keys, poll: cfg.Poll, log: v.keys.log.With("issuer", i.Name)}
		}
	}
	return v, nil
}

// For returns a verifier that accepts only tokens for another audience. It shares the keys, cache and Run of v, and
// calls ask where v would call Config.Ask.
func (v *Verifier) For(audience string, ask func(ctx context.Context, token string) (Answer, error)) *Verifier {
	other := *v
	other.audiences, other.scope = []string{audience}, audience+" "
	if v.ask != nil {
		other.ask = ask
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
	case cfg.Keys == nil && cfg.Ask == nil:
		return errors.New("neither keys nor TokenReview is configured; one is required to verify tokens")
	case cfg.Keys != nil && cfg.Poll < time.Second:
		return errors.New("poll must be at least 1s")
	}
	return cfg.checkAdditional()
}

// Run keeps the keys up to date and the cache small. It blocks until ctx ends and returns nil then.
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

// Load loads the keys now. On an error the last good ones, if any, stay in force.
func (v *Verifier) Load(ctx context.Context) error {
	if v.keys == nil {
		return nil
	}
	return v.keys.reload(ctx, v.keys.last.Load())
}

// Ready returns nil if keys are loaded or none are used, else why not. An additional issuer that is unreachable
// affects only its own tokens.
func (v *Verifier) Ready() error {
	if v.keys == nil {
		return nil
	}
	return v.keys.ready()
}

// Stats is what a verifier did so far and has now.
type Stats struct {
	Hits, Misses uint64    // look-ups in the cache
	Keys         int       // keys in force
	Loaded       time.Time // when they were last loaded; zero if never
}

// Stats returns how things stand.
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

// Verify returns the caller that a token identifies now, without ID, Method, Cluster and AttestedAt. Errors are of type
// *csr.Denial, if Ask's are, and never quote the token.
func (v *Verifier) Verify(ctx context.Context, token string, now time.Time) (csr.Caller, error) {
	return v.VerifySince(ctx, token, now, now)
}

// VerifySince is like Verify, but also accepts a token that was valid at since and has expired by now. The result's
// Ends is then in the past.
func (v *Verifier) VerifySince(ctx context.Context, token string, since, now time.Time) (csr.Caller, error) {
	t, err := v.lookup(ctx, token, since, now)
	if err != nil {
		return csr.Caller{}, err
	}
	if err := v.checkAudienceAndTimes(t, since, now); err != nil {
		return csr.Caller{}, err
	}
	caller := t.caller
	caller.Ends = t.expires
	return caller, nil
}

// verdict is what is known of a token whose signature verified, or that its issuer vouched for. It is immutable.
type verifiedToken struct {
	caller    csr.Caller
	audiences []string
	expires   time.Time
	notBefore time.Time // the later of nbf and iat
	unlisted  bool      // its issuer is not configured, so only the API server can vouch for it
	key       *key      // nil if the issuer vouched
	cacheUntil     time.Time // when this verdict ends
}

// verdict verifies a token, or finds that it did so a short while ago.
func (v *Verifier) lookup(ctx context.Context, token string, since, now time.Time) (*verifiedToken, error) {
	if len(token) > maxToken {
		return nil, refuse(csr.ReasonTokenMalformed, "the token is %d bytes long; at most %d are allowed", len(token), maxToken)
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

// verify checks a token's signature and claims with the issuer's keys, or where it may, by asking.
func (v *Verifier) verify(ctx context.Context, p *parsedToken, since, now time.Time) (*verifiedToken, error) {
	k, err := v.findKey(ctx, p)
	if err != nil {
		if v.ask != nil {
			return v.review(ctx, p, since, now)
		}
		return nil, err
	}
	payload, err := p.jws.Verify(k.public)
	if err != nil {
		return nil, refuse(csr.ReasonTokenSignature, "the signature does not verify with key %.80q", k.id)
	}
	t, err := v.readClaims(payload)
	if err != nil {
		return nil, err
	}
	if t.unlisted {
		return v.review(ctx, p, since, now)
	}
	t.key = k
	t.cacheUntil = earlier(t.expires, now.Add(maxCacheAge))
	return t, nil
}

func (v *Verifier) findKey(ctx context.Context, p *parsedToken) (*key, error) {
	if p.jws == nil {
		return nil, refuse(csr.ReasonTokenKey, "no key has the token's algorithm %.40q", p.alg)
	}
	return v.keysFor(p).find(ctx, p.kid, p.alg)
}

// asked asks the issuer about a token. What the token claims is only used to refuse it without asking: a token of
// another cluster, for another audience or past its time is not sent anywhere. Who calls is what the answer says.
func (v *Verifier) review(ctx context.Context, p *parsedToken, since, now time.Time) (*verifiedToken, error) {
	t, err := v.readClaims(p.payload)
	if err != nil {
		return nil, err
	}
	if err := v.checkAudienceAndTimes(t, since, now); err != nil {
		return nil, err
	}
	answer, err := v.ask(ctx, p.token)
	if err != nil {
		return nil, err
	}
	t.caller, t.audiences = answer.Caller, answer.Audiences
	t.cacheUntil = earlier(t.expires, now.Add(maxCacheAge))
	return t, nil
}

// checkTimes checks audience and times, on every call.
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

// Expired returns the denial of a token that expired at a time.
func Expired(at time.Time) error {
	return refuse(csr.ReasonTokenExpired, "the token expired at %s", text.Time(at))
}

func earlier(a, b time.Time) time.Time {
	if a.Before(b) {
		return a
	}
	return b
}

// refuse makes a denial of a token. Its detail must not quote the token.
func refuse(reason, format string, args ...any) error {
	return &csr.Denial{Code: codes.Unauthenticated, Reason: reason, Detail: fmt.Sprintf(format, args...)}
}
