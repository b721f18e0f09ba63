package renewal_test

import (
	"context"
	"crypto/x509"
	"errors"
	"fmt"
	"log/slog"
	"net/url"
	"strings"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/prometheus/client_golang/prometheus"

	"github.com/chancery-project/chancery/ca"
	"github.com/chancery-project/chancery/ca/document"
	"github.com/chancery-project/chancery/ca/parent/parenttest"
	"github.com/chancery-project/chancery/ca/parent/renewal"
	"github.com/chancery-project/chancery/test/memkeys"
	"github.com/chancery-project/chancery/trust/pki/pkitest"
)

// caller is a fake parent CA that signs locally or fails on demand, and records the time of each call.
type caller struct {
	w        *parenttest.ChildCA
	lifetime time.Duration

	mu    sync.Mutex // guards all below
	fails error
	hangs bool
	skew  time.Duration // of the parent's clock
	asked []time.Time
}

func (c *caller) Sign(ctx context.Context, der []byte) ([]*x509.Certificate, error) {
	c.mu.Lock()
	c.asked = append(c.asked, time.Now())
	fails := c.fails
	hangs := c.hangs
	skew := c.skew
	c.mu.Unlock()
	if hangs {
		<-ctx.Done()
		return nil, ctx.Err()
	}
	if fails != nil {
		return nil, fails
	}
	csr, err := x509.ParseCertificateRequest(der)
	if err != nil {
		return nil, err
	}
	template := parenttest.Template("", c.lifetime)
	template.RawSubject = csr.RawSubject
	template.URIs = []*url.URL{csr.URIs[0]}
	template.MaxPathLen = 0
	template.MaxPathLenZero = true
	if skew > 0 {
		template.NotBefore = time.Now().Add(skew)
		template.NotAfter = time.Now().Add(skew + c.lifetime)
	}
	cert, err := c.w.Above.Sign(template, csr.PublicKey)
	return []*x509.Certificate{cert, c.w.Above.Cert}, err
}

func (c *caller) set(f func()) {
	c.mu.Lock()
	defer c.mu.Unlock()
	f()
}

func (c *caller) times() []time.Time {
	c.mu.Lock()
	defer c.mu.Unlock()
	return append([]time.Time(nil), c.asked...)
}

// run starts a renewer; stop ends it.
func run(t *testing.T, c *caller) (r *renewal.Renewer, stop func()) {
	t.Helper()
	r = c.w.Renewer(c)
	ctx, cancel := context.WithCancel(context.Background())
	done := make(chan error, 1)
	go func() { done <- r.Run(ctx) }()
	return r, func() {
		cancel()
		if err := <-done; err != nil {
			t.Error(err)
		}
	}
}

// The first issuer is requested immediately, and each later one while at least half of the current lifetime remains.
func TestD20RenewsAtHalfOfTheLifetime(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := &caller{w: parenttest.NewChildCA(t), lifetime: parenttest.Lifetime}
		_, stop := run(t, c)
		defer stop()
		time.Sleep(5 * parenttest.Lifetime)
		at := c.times()
		if len(at) < 8 || len(at) > 13 {
			t.Fatalf("asked %d times in five lifetimes", len(at))
		}
		for i, next := range at[1:] {
			if d := next.Sub(at[i]); d < parenttest.Lifetime*39/100 || d > parenttest.Lifetime/2 {
				t.Errorf("renewal %d came %s after the one before", i+1, d)
			}
		}
		c.w.Issue(t)
	})
}

// An outage shorter than the issuer's lifetime affects only logs and metrics. Retries back off to at most five minutes,
// or an eighth of the remaining lifetime.
func TestOutage(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := &caller{w: parenttest.NewChildCA(t), lifetime: parenttest.Lifetime}
		r, stop := run(t, c)
		defer stop()
		time.Sleep(time.Minute)
		first, err := c.w.Authority.Signing.Issuer()
		if err != nil {
			t.Fatal(err)
		}
		c.set(func() { c.fails = errors.New("the parent is down") })
		time.Sleep(parenttest.Lifetime * 9 / 10)
		c.w.Issue(t)
		if now, err := c.w.Authority.Signing.Issuer(); err != nil || now.SKI() != first.SKI() {
			t.Errorf("the issuer in use is another one: %v", err)
		}
		at := c.times()[1:]
		if n := len(at); n < 70 || n > 200 {
			t.Errorf("%d tries in four tenths of a lifetime", n)
		}
		for i := range at[1:] {
			if d := at[i+1].Sub(at[i]); d > 6*time.Minute || (i > 12 && d < 3*time.Minute) {
				t.Errorf("try %d came %s after the one before", i+1, d)
			}
		}
		if r.Err() == nil || c.w.Metric(t, "chancery_ca_parent_up") != 0 || c.w.Metric(t, "chancery_ca_parent_renewal_seconds") > 0 {
			t.Error("the metrics say that all is well")
		}
		log := c.w.Logged.String()
		if !strings.Contains(log, "the current issuer remains active") || !strings.Contains(log, "the parent is down") || !strings.Contains(log, "level=ERROR") {
			t.Errorf("it is not logged:\n%s", log)
		}
		c.set(func() { c.fails = nil })
		time.Sleep(6 * time.Minute)
		if now, err := c.w.Authority.Signing.Issuer(); err != nil || now.SKI() == first.SKI() || r.Err() != nil {
			t.Errorf("not renewed after the outage: %v, %v", err, r.Err())
		}
	})
}

// A server that has lost leadership stops reporting the parent's earlier error, and does not report being a follower as
// an error.
func TestFaultOfWhoDroveBefore(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := &caller{w: parenttest.NewChildCA(t), lifetime: parenttest.Lifetime, fails: errors.New("the parent is down")}
		r, stop := run(t, c)
		defer stop()
		synctest.Sleep(10 * time.Second) // the lease is renewed at this very instant
		if r.Err() == nil {
			t.Fatal("the parent's fault is not told")
		}
		if err := c.w.Store.GiveUp(t.Context(), c.w.Authority.ReplicaName()); err != nil {
			t.Fatal(err)
		}
		if held, by, err := c.w.Store.Acquire(t.Context(), "other", time.Minute); !held || err != nil {
			t.Fatalf("%s has the lease, %v", by, err)
		}
		time.Sleep(45 * time.Second)
		if c.w.Authority.IsLeader() || r.Err() != nil {
			t.Errorf("it drives: %v; its fault: %v", c.w.Authority.IsLeader(), r.Err())
		}
	})
}

// An outage that outlasts the issuer stops issuance, and the parent is then retried frequently.
func TestOutageBeyondTheIssuersLifetime(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := &caller{w: parenttest.NewChildCA(t), lifetime: parenttest.Lifetime}
		_, stop := run(t, c)
		defer stop()
		time.Sleep(time.Minute)
		c.set(func() { c.fails = errors.New("the parent is down") })
		time.Sleep(parenttest.Lifetime + time.Hour)
		if _, err := c.w.Authority.Signing.Issuer(); err == nil {
			t.Error("an issuer that has ended is given out")
		}
		if !strings.Contains(c.w.Logged.String(), "cannot issue certificates") {
			t.Error("it is not logged")
		}
		c.set(func() { c.fails = nil })
		time.Sleep(20 * time.Second)
		c.w.Issue(t)
	})
}

// A call to a hung parent times out after a minute and is retried.
func TestHangingParentIsAskedAgain(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := &caller{w: parenttest.NewChildCA(t), lifetime: parenttest.Lifetime, hangs: true}
		r, stop := run(t, c)
		time.Sleep(5 * time.Minute)
		if n := len(c.times()); n < 3 || r.Err() == nil {
			t.Errorf("asked %d times, %v", n, r.Err())
		}
		c.set(func() { c.hangs = false })
		time.Sleep(2 * time.Minute)
		c.w.Issue(t)
		c.set(func() { c.hangs = true })
		time.Sleep(parenttest.Lifetime * 7 / 10)
		stop() // while a call hangs
	})
}

// busy is an error with a retry delay.
type busy struct{ after time.Duration }

func (b busy) Error() string             { return "busy" }
func (b busy) RetryAfter() time.Duration { return b.after }

func TestRetryAfter(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := &caller{w: parenttest.NewChildCA(t), lifetime: parenttest.Lifetime}
		_, stop := run(t, c)
		defer stop()
		time.Sleep(time.Minute)
		c.set(func() { c.fails = fmt.Errorf("asking: %w", busy{4 * time.Minute}) })
		time.Sleep(parenttest.Lifetime * 65 / 100)
		at := c.times()[1:]
		for i := range at[1:] {
			if d := at[i+1].Sub(at[i]); d < 3*time.Minute {
				t.Errorf("try %d came %s after the one before; it was asked to wait 4m", i+1, d)
			}
		}
	})
}

// If the parent's clock is a few seconds ahead, activation of the issuer is delayed by those seconds.
func TestParentsClockAhead(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := &caller{w: parenttest.NewChildCA(t), lifetime: parenttest.Lifetime, skew: 20 * time.Second}
		_, stop := run(t, c)
		defer stop()
		time.Sleep(15 * time.Second)
		if _, err := c.w.Authority.Signing.Issuer(); err == nil {
			t.Error("an issuer that has not begun is in use")
		}
		time.Sleep(10 * time.Second)
		c.w.Issue(t)
		if n := len(c.times()); n != 1 {
			t.Errorf("asked %d times", n)
		}
	})
}

// As the parent's own certificate nears expiry, issuer lifetimes shrink. An issuer is accepted only if it expires later
// than the current one, and the parent is not called in a tight loop.
func TestParentNearItsExpiry(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		w := parenttest.NewChildCA(t)
		end := time.Now().Add(30 * time.Hour)
		w.Above = parenttest.NewCA(t, "above", w.Root, func(c *x509.Certificate) { c.NotAfter = end })
		c := &caller{w: w, lifetime: parenttest.Lifetime}
		_, stop := run(t, c)
		defer stop()
		time.Sleep(28 * time.Hour)
		in, err := w.Authority.Signing.Issuer()
		if err != nil || !in.NotAfter().Equal(end.UTC().Truncate(time.Second)) {
			t.Fatalf("the issuer ends at %v, its parent at %v: %v", in.NotAfter(), end, err)
		}
		if n := len(c.times()); n > 200 {
			t.Errorf("asked %d times", n)
		}
		if log := w.Logged.String(); !strings.Contains(log, `would not extend the lifetime`) || !strings.Contains(log, "CN=above") {
			t.Errorf("it is not logged:\n%s", log)
		}
		w.Issue(t)
	})
}

// If the parent grants less than half of the requested lifetime, the issuer is accepted and a warning is logged.
func TestShorterThanAsked(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := &caller{w: parenttest.NewChildCA(t), lifetime: parenttest.Lifetime / 3}
		_, stop := run(t, c)
		defer stop()
		time.Sleep(2 * parenttest.Lifetime)
		c.w.Issue(t)
		if n := len(c.times()); n < 9 || n > 16 || !strings.Contains(c.w.Logged.String(), "parent CA granted a shorter lifetime than requested") {
			t.Errorf("asked %d times:\n%s", n, c.w.Logged.String())
		}
	})
}

// counting tracks the number of keys in the store.
type counting struct {
	*memkeys.Store
	made, deleted int
}

func (c *counting) Generate(ctx context.Context, kt ca.KeyType) (string, error) {
	c.made++
	return c.Store.Generate(ctx, kt)
}

func (c *counting) Delete(ctx context.Context, ref string) error {
	c.deleted++
	return c.Store.Delete(ctx, ref)
}

// Each issuer's key is generated in the key store once, however often the parent fails, and is deleted when the issuer
// expires.
func TestKeysAreInTheStore(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		store := &counting{Store: memkeys.New()}
		c := &caller{w: parenttest.NewChildCAWithKeyStore(t, store), lifetime: parenttest.Lifetime, fails: errors.New("down")}
		_, stop := run(t, c)
		time.Sleep(time.Hour)
		if store.made != 1 {
			t.Errorf("%d keys were made while the parent was down", store.made)
		}
		c.set(func() { c.fails = nil })
		time.Sleep(4 * parenttest.Lifetime)
		stop()
		c.w.Issue(t)
		for _, a := range c.w.Authority.Document().Domains[c.w.Domain.String()].Authorities {
			if len(a.Key) > 0 || (a.Kind == document.KindIssuer && a.KeyRef == "") {
				t.Errorf("the key of %s %s is not in the store", a.Kind, a.ID)
			}
		}
		if kept := store.made - store.deleted; store.made < 6 || kept > 4 {
			t.Errorf("%d keys were made, %d are kept", store.made, kept)
		}
	})
}

// An issuer that an admin imports manually is treated like one obtained from the parent.
func TestImportByHand(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := &caller{w: parenttest.NewChildCA(t), lifetime: parenttest.Lifetime, fails: errors.New("down")}
		_, stop := run(t, c)
		defer stop()
		time.Sleep(5 * time.Second)
		der, err := c.w.Authority.Requests.ForAdmin(t.Context(), "admin", "", false)
		if err != nil {
			t.Fatal(err)
		}
		chain, err := (&caller{w: c.w, lifetime: parenttest.Lifetime}).Sign(t.Context(), der)
		if err != nil {
			t.Fatal(err)
		}
		if err := c.w.Authority.Importer.Import(t.Context(), "admin", chain); err != nil {
			t.Fatal(err)
		}
		c.w.Issue(t)
		before := len(c.times())
		time.Sleep(time.Hour)
		if n := len(c.times()); n > before+1 { // one may have been under way
			t.Errorf("asked %d times though there is an issuer", n-before)
		}
	})
}

// A local failure before the call is not attributed to the parent, and a very long error is truncated for the log.
func TestOwnFaultsAndLongReasons(t *testing.T) {
	w := parenttest.NewChildCA(t)
	c := &caller{w: w, lifetime: parenttest.Lifetime, fails: errors.New(strings.Repeat("x", 100_000))}
	r := w.Renewer(c)
	err := r.Renew(t.Context())
	if n := len(renewal.Shorten(err)); n > 1100 || w.Metric(t, "chancery_ca_parent_requests_total", "outcome=failed") != 1 {
		t.Errorf("the reason has %d bytes", n)
	}
	c.fails = nil
	if err := r.Renew(t.Context()); err != nil {
		t.Fatal(err)
	}
	w.Log.Close() // the next request cannot be logged
	before := len(c.times())
	if err := r.Renew(t.Context()); err == nil || r.Err() == nil || len(c.times()) != before {
		t.Errorf("without an audit log: %v", err)
	}
	if w.Metric(t, "chancery_ca_parent_up") != 1 || w.Metric(t, "chancery_ca_parent_requests_total", "outcome=failed") != 1 {
		t.Error("it is blamed on the parent")
	}
}

// keeping is a parent that answers no request, and keeps each until it is abandoned.
type keeping struct{ pending sync.Map }

func keyOf(der []byte) string {
	return string(pkitest.Must(x509.ParseCertificateRequest(der)).RawSubjectPublicKeyInfo)
}

func (k *keeping) Sign(ctx context.Context, der []byte) ([]*x509.Certificate, error) {
	k.pending.Store(keyOf(der), true)
	<-ctx.Done()
	return nil, ctx.Err()
}

func (k *keeping) Abandon(_ context.Context, der []byte) error {
	k.pending.Delete(keyOf(der))
	return nil
}

func TestDiscardedRequestsAreAbandoned(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		w := parenttest.NewChildCA(t)
		p := new(keeping)
		r := w.Renewer(p)
		ctx, cancel := context.WithCancel(t.Context())
		defer cancel()
		go r.Run(ctx)
		time.Sleep(5 * time.Minute)
		r.Probe(ctx, w.Authority.CurrentDomain())
		kept := keyOf(pkitest.Must(w.Authority.Requests.ForAdmin(ctx, "admin", "", true)))
		time.Sleep(5 * time.Minute)
		var keys []any
		for key := range p.pending.Range {
			keys = append(keys, key)
		}
		if len(keys) != 1 || keys[0] != kept {
			t.Errorf("the parent has %d requests; want only that of the pending key", len(keys))
		}
	})
}

// Whenever cert-manager replaces an aging root, the issuer must have six sevenths of its lifetime left.
func TestEarlyRenewal(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := &caller{w: parenttest.NewChildCA(t), lifetime: parenttest.Lifetime}
		a := c.w.Authority
		root := a.Sources.ExternalRoots()[0].Certificate
		time.Sleep(root.NotAfter.Sub(root.NotBefore) / 3 * 2)
		c.w.Above = c.w.Root
		r := renewal.New(renewal.Config{
			Name: "test", Parent: c, Authority: a, Domain: a.CurrentDomain(), Early: true,
			Logger: slog.New(slog.DiscardHandler), Metrics: prometheus.NewRegistry(),
		})
		ctx, cancel := context.WithCancel(t.Context())
		defer cancel()
		go r.Run(ctx)
		time.Sleep(parenttest.Lifetime)
		if n := len(c.times()); n < 7 || n > 9 || r.Err() != nil {
			t.Errorf("asked %d times in one lifetime: %v", n, r.Err())
		}
	})
}
