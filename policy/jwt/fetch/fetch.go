// Package fetch fetches, refreshes and caches the key sets of JWT issuers.
//
// It does not connect to local, link-local or cloud metadata addresses unless they are explicitly allowed, does not
// follow an issuer to plain HTTP, and drops symmetric keys. A rule whose keys were never fetched verifies nothing.
package fetch

import (
	"cmp"
	"context"
	"crypto/x509"
	"fmt"
	"log/slog"
	"maps"
	"net/netip"
	"slices"
	"strings"
	"sync"
	"time"

	"github.com/prometheus/client_golang/prometheus"

	"github.com/chancery-project/chancery/internal/backoff"
	"github.com/chancery-project/chancery/internal/collect"
	"github.com/chancery-project/chancery/internal/notify"
	"github.com/chancery-project/chancery/internal/oidc"
	"github.com/chancery-project/chancery/internal/task"
	"github.com/chancery-project/chancery/internal/text"
	"github.com/chancery-project/chancery/policy"
	"github.com/chancery-project/chancery/policy/jwt"
)

// Times and bounds.
const (
	// refresh is how often a key set is fetched, give or take a tenth. A new key thus works within a minute. Tokens with
	// an unknown key cause no fetch, so clients cannot add load.
	refresh = 45 * time.Second
	// Every is the longest time for which an idle Fetcher sleeps.
	Every = 20 * time.Minute
	// Retry is the delay after a failure to fetch a key set for the first time. Each further failure doubles it, up to
	// RetryMost.
	Retry     = time.Minute
	RetryMost = time.Hour
	// Timeout is the default fetch timeout, and TimeoutMost the limit for a rule's own.
	Timeout     = 5 * time.Second
	TimeoutMost = 30 * time.Second

	// MaxBody limits a response's size, and MaxKeys its keys: a token without a kid is tried with each key.
	MaxBody = oidc.MaxResponse
	MaxKeys = 256
	// MaxSources is how many key sets there may be, MaxTotal how large all of them may be. One namespace gets at most a
	// quarter of each.
	MaxSources = 1000
	MaxTotal   = 32 << 20

	forgetAfter = time.Hour // how long an unused key set is kept, in case its object returns
	atATime     = 8         // concurrent fetches; see also firstFetches
)

// jitter spreads out fetches that started together.
const jitter = 0.1

var retries = backoff.Backoff{Initial: Retry, Max: RetryMost, Jitter: jitter}

// Config configures a Fetcher.
type Config struct {
	// Roots verify the servers; nil: the system's.
	Roots *x509.CertPool
	// AllowHTTP also fetches from http:// URLs.
	AllowHTTP bool
	// UseProxy honors HTTPS_PROXY and NO_PROXY. The proxy may reach networks that this host does not.
	UseProxy bool
	// ProxyHosts are DNS names that the proxy is asked for by name, also without UseProxy. Their addresses are not checked.
	ProxyHosts []string
	// AllowAddresses are otherwise forbidden networks that may be contacted, such as 127.0.0.0/8. Private networks
	// (10.0.0.0/8 and the like) are always allowed.
	AllowAddresses []netip.Prefix
	Logger         *slog.Logger          // nil: nothing is logged
	Metrics        prometheus.Registerer // nil: no metrics are exported
}

// Fetcher fetches key sets. Its methods are safe for concurrent use.
type Fetcher struct {
	cfg     Config
	client  *client
	fetches *prometheus.CounterVec // by result
	wake    chan struct{}          // has room for one

	mu      sync.Mutex // guards all below, and what sources point to
	sources map[source]*state
	total   int // bytes of all keys
	changed notify.Guarded
	// By namespace: the fetches in progress, and the sources beyond its share.
	running, refused map[string]int
}

// source is where a key set comes from: its URI, or else what the issuer's discovery document says.
type source struct {
	issuer, uri string // one of the two
}

// sourceOf returns where a rule's keys come from, or false if the rule has them inline.
func sourceOf(r *policy.JWTRule) (source, bool) {
	switch {
	case r.JWKS != "":
		return source{}, false
	case r.JWKSURI != "":
		return source{uri: r.JWKSURI}, true
	}
	return source{issuer: r.Issuer}, true
}

func (s source) String() string {
	return cmp.Or(s.uri, "the issuer "+s.issuer)
}

// state is the fetch state of a source.
type state struct {
	demand
	keys     string // empty: never fetched
	fetched  time.Time
	next     time.Time // when the next fetch is due
	failures int       // consecutive failed fetches
	err      string    // of the last fetch; empty if it succeeded
	running  bool
	gone     time.Time // since when no object has needed it; zero while one does
}

// New returns a fetcher that fetches nothing before Run.
func New(c Config) *Fetcher {
	c.Logger = cmp.Or(c.Logger, slog.New(slog.DiscardHandler))
	f := &Fetcher{
		cfg: c, client: newClient(c), wake: make(chan struct{}, 1), sources: map[source]*state{},
		running: map[string]int{},
	}
	f.registerMetrics(c.Metrics)
	return f
}

// Want sets the current objects. The keys that their rules need are fetched, and all others are dropped an hour later.
func (f *Fetcher) Want(requests []*policy.RequestAuthentication) {
	now := time.Now()
	f.mu.Lock()
	defer f.mu.Unlock()
	granted, refused := f.share(requests)
	for s, st := range f.sources {
		if d, ok := granted[s]; ok {
			st.gone = time.Time{}
			st.demand = d
		} else if st.gone.IsZero() {
			st.gone = now
			st.demand = demand{}
		}
	}
	f.forget(now)
	for s, d := range granted {
		if f.sources[s] == nil && f.room() {
			f.sources[s] = &state{next: now, demand: d}
		}
	}
	for namespace, n := range refused {
		if f.refused[namespace] == 0 {
			f.cfg.Logger.Error("a namespace has too many JWT key sets; not fetching some", "namespace", namespace,
				"refused", n, "limit", maxOwnSources, "limitOfAll", MaxSources)
		}
	}
	if !maps.Equal(refused, f.refused) {
		f.refused = refused
		f.changed.Notify()
	}
	notify.Wake(f.wake)
}

// room reports whether one more source can be added. At the limit, it drops an unused source, if there is one.
func (f *Fetcher) room() bool {
	if len(f.sources) < MaxSources {
		return true
	}
	for s, st := range f.sources {
		if !st.gone.IsZero() {
			f.drop(s)
			return true
		}
	}
	return false
}

// forget drops the sources that have been unused for forgetAfter.
func (f *Fetcher) forget(now time.Time) {
	for s, st := range f.sources {
		if !st.gone.IsZero() && now.Sub(st.gone) >= forgetAfter {
			f.drop(s)
		}
	}
}

func (f *Fetcher) drop(s source) {
	f.total -= len(f.sources[s].keys)
	delete(f.sources, s)
}

// Fill returns the object with the last fetched keys in each rule that has no inline keys. Rules whose keys were never
// fetched get keys that verify nothing. An object that needs no keys is returned unchanged.
func (f *Fetcher) Fill(r *policy.RequestAuthentication) *policy.RequestAuthentication {
	f.mu.Lock()
	defer f.mu.Unlock()
	out := r
	for i := range r.Rules {
		s, ok := sourceOf(&r.Rules[i])
		if !ok {
			continue
		}
		if out == r {
			c := *r
			c.Rules = slices.Clone(r.Rules)
			out = &c
		}
		out.Rules[i].JWKS = jwt.NoKeys
		if st := f.sources[s]; st != nil && st.keys != "" {
			out.Rules[i].JWKS = st.keys
		}
	}
	return out
}

// Problems says what is wrong with keys that rules of the object need.
func (f *Fetcher) Problems(r *policy.RequestAuthentication) []policy.Problem {
	f.mu.Lock()
	defer f.mu.Unlock()
	var all []policy.Problem
	for i := range r.Rules {
		s, ok := sourceOf(&r.Rules[i])
		if !ok {
			continue
		}
		field := r.Rules[i].At
		if field != "" && s.uri != "" {
			field += ".jwksUri"
		} else if field != "" {
			field += ".issuer"
		}
		say := func(format string, args ...any) {
			all = append(all, policy.Problem{Field: field, Message: fmt.Sprintf(format, args...)})
		}
		switch st := f.sources[s]; {
		case st == nil && f.refused[r.Ref.Namespace] > 0:
			say("its keys are not fetched, because the namespace has more than its share of key sets (at most %d); "+
				"tokens from %s are rejected", maxOwnSources, r.Rules[i].Issuer)
		case st == nil:
			say("its keys are not fetched; tokens from %s are rejected", r.Rules[i].Issuer)
		case st.keys == "" && st.err == "":
			say("its keys are being fetched for the first time; until then tokens from %s are rejected",
				r.Rules[i].Issuer)
		case st.keys == "":
			say("its keys were never fetched, so tokens from %s are rejected: %s", r.Rules[i].Issuer, st.err)
		case st.err != "":
			say("using the keys fetched at %s, because refreshing them failed: %s",
				text.Time(st.fetched), st.err)
		}
	}
	return all
}

// Changed returns a channel that is closed when the result of Fill or Problems may change.
func (f *Fetcher) Changed() <-chan struct{} {
	f.mu.Lock()
	defer f.mu.Unlock()
	return f.changed.Next()
}

// Status is the fetch status of a key set.
type Status struct {
	Issuer string `json:"issuer,omitempty"` // of one that is discovered
	URI    string `json:"uri,omitempty"`
	// Fetched is when the current keys were fetched; zero if never.
	Fetched time.Time `json:"fetched,omitzero"`
	// Next is when it is asked for again.
	Next  time.Time `json:"next,omitzero"`
	Error string    `json:"error,omitempty"` // of the last try; empty if it worked
}

// Status returns the status of each key set that an object needs, sorted by issuer and URI.
func (f *Fetcher) Status() []Status {
	f.mu.Lock()
	defer f.mu.Unlock()
	var all []Status
	for _, s := range slices.SortedFunc(maps.Keys(f.sources), compareSources) {
		if st := f.sources[s]; st.gone.IsZero() {
			all = append(all, Status{Issuer: s.issuer, URI: s.uri, Fetched: st.fetched, Next: st.next, Error: st.err})
		}
	}
	return all
}

func compareSources(a, b source) int {
	return cmp.Or(strings.Compare(a.issuer, b.issuer), strings.Compare(a.uri, b.uri))
}

// Run fetches until ctx is canceled.
func (f *Fetcher) Run(ctx context.Context) error {
	var wg sync.WaitGroup
	defer wg.Wait()
	begin := func(s source, st *state, namespace string) {
		timeout := st.timeout
		wg.Go(func() {
			f.fetch(ctx, s, st, timeout)
			f.finish(namespace)
		})
	}
	return task.Loop{Wake: f.wake}.RunTimed(ctx, func(context.Context) (time.Duration, error) {
		return f.start(time.Now(), begin), nil
	})
}

// start begins the due fetches that have a free slot, the longest due first, and returns the time until the next is
// due. A fetch that finishes wakes Run for the others.
func (f *Fetcher) start(now time.Time, begin func(s source, st *state, namespace string)) time.Duration {
	f.mu.Lock()
	defer f.mu.Unlock()
	f.forget(now)
	wait := Every
	var due []source
	for s, st := range f.sources {
		switch {
		case st.running || !st.gone.IsZero():
		case st.next.After(now):
			wait = min(wait, st.next.Sub(now))
		default:
			due = append(due, s)
		}
	}
	slices.SortFunc(due, func(a, b source) int { return f.sources[a].next.Compare(f.sources[b].next) })
	for _, s := range due {
		if namespace, ok := f.slotFor(f.sources[s]); ok {
			f.sources[s].running = true
			f.running[namespace]++
			begin(s, f.sources[s], namespace)
		}
	}
	return wait
}

// finish frees a namespace's slot.
func (f *Fetcher) finish(namespace string) {
	f.mu.Lock()
	defer f.mu.Unlock()
	collect.AddCount(f.running, namespace, -1)
	notify.Wake(f.wake)
}

// fetch fetches one key set and records the result.
func (f *Fetcher) fetch(ctx context.Context, s source, st *state, timeout time.Duration) {
	keys, err := f.client.keys(ctx, s, timeout)
	now := time.Now()
	f.mu.Lock()
	defer f.mu.Unlock()
	st.running = false
	if !st.gone.IsZero() || ctx.Err() != nil { // unused by now, or shutting down: not a failure
		return
	}
	if err == nil {
		err = f.makeRoom(st, len(keys))
	}
	previousErr := st.err
	st.next = now.Add(backoff.Jitter(refresh, jitter))
	if err != nil {
		f.fetches.WithLabelValues("error").Inc()
		st.err = err.Error()
		if st.keys == "" { // no backoff otherwise: that issuer may return with a new key
			st.next = now.Add(retries.Delay(st.failures))
		}
		st.failures++
		if st.err != previousErr {
			f.changed.Notify()
			f.cfg.Logger.Warn("failed to fetch JWT issuer keys",
				"source", s.String(), "error", st.err, "have", st.keys != "", "next", st.next)
		}
		return
	}
	f.fetches.WithLabelValues("ok").Inc()
	st.err = ""
	st.fetched = now
	st.failures = 0
	if keys == st.keys {
		if previousErr != "" {
			f.changed.Notify()
		}
		return
	}
	f.cfg.Logger.Info("fetched JWT issuer keys", "source", s.String(), "first", st.keys == "")
	f.total += len(keys) - len(st.keys)
	st.keys = keys
	f.changed.Notify()
}
