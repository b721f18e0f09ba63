package rotate

import (
	"context"
	"crypto"
	"crypto/rand"
	"crypto/x509"
	"errors"
	"log/slog"
	"math/big"
	"strings"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/chancery-project/chancery/trust"
)

// bundle returns a bundle with a CRL from each of the issuers, which must be roots. The first CRL lists the revoked
// serials.
func (a *authority) bundle(generation uint64, lifetime time.Duration, issuers []*authority, revoked ...int64) *trust.Bundle {
	a.t.Helper()
	td, err := trust.ParseDomain("td")
	if err != nil {
		a.t.Fatal(err)
	}
	roots := []*x509.Certificate{a.root}
	for _, i := range issuers {
		if i != a {
			roots = append(roots, i.root)
		}
	}
	b, err := trust.NewBundle(td, generation, roots)
	if err != nil {
		a.t.Fatal(err)
	}
	var ders [][]byte
	for n, i := range issuers {
		l := &x509.RevocationList{Number: big.NewInt(time.Now().Unix()), ThisUpdate: time.Now(), NextUpdate: time.Now().Add(lifetime)}
		for _, serial := range revoked {
			if n == 0 {
				l.RevokedCertificateEntries = append(l.RevokedCertificateEntries, x509.RevocationListEntry{SerialNumber: big.NewInt(serial), RevocationTime: time.Now()})
			}
		}
		der, err := x509.CreateRevocationList(rand.Reader, l, i.root, i.key)
		if err != nil {
			a.t.Fatal(err)
		}
		ders = append(ders, der)
	}
	crls, err := trust.NewCRLs(b, ders, nil, time.Now())
	if err != nil {
		a.t.Fatal(err)
	}
	return b.WithCRLs(crls)
}

func adopt(t *testing.T, k *Rotator, b *trust.Bundle) {
	t.Helper()
	if err := k.Adopt(b); err != nil {
		t.Fatal(err)
	}
}

// wantCRLs checks how many CRLs are served, and the reason for withholding them.
func wantCRLs(t *testing.T, k *Rotator, n int, withheld string) {
	t.Helper()
	id, _ := k.Current()
	if got := len(id.Bundle.CRLs().DER()); got != n {
		t.Errorf("%d CRLs are shown, want %d", got, n)
	}
	if why := k.Withheld(); (why == "") != (withheld == "") || !strings.Contains(why, withheld) {
		t.Errorf("withheld because of %q, want %q", why, withheld)
	}
}

// If the CRL of the SVID's issuer is missing or expired, Envoy would reject peers that are not revoked.
func TestD22IncompleteOrExpiredCRLsAreWithheld(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		a := newAuthority(t, 10*time.Hour)
		other := newAuthority(t, time.Hour)
		k := startRotator(t, a, nil)
		wantCRLs(t, k, 0, "")
		adopt(t, k, a.bundle(2, time.Hour, []*authority{other}))
		wantCRLs(t, k, 0, "no CRL for the SVID's issuer")
		adopt(t, k, a.bundle(2, time.Hour, []*authority{a, other}))
		wantCRLs(t, k, 2, "")
		_, changed := k.Current()
		adopt(t, k, a.bundle(2, time.Hour, []*authority{other}))
		wantCRLs(t, k, 2, "") // with the last CRL of the SVID's issuer
		<-changed
		adopt(t, k, a.bundle(2, time.Hour, []*authority{a, other}))
		wantCRLs(t, k, 2, "")

		time.Sleep(58 * time.Minute) // no newer CRLs arrive
		wantCRLs(t, k, 2, "")
		time.Sleep(time.Minute + checkEvery)
		wantCRLs(t, k, 0, "expires at")
		adopt(t, k, a.bundle(2, time.Hour, []*authority{a}))
		wantCRLs(t, k, 1, "")
		adopt(t, k, a.bundle(2, time.Hour, nil))
		wantCRLs(t, k, 0, "")
	})
}

func TestAdoptedBundlesAreKeptOverRenewals(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		a := newAuthority(t, time.Hour) // responds with generation 1 and its own root
		other := newAuthority(t, time.Hour)
		a.set(errors.New("not yet"), false)
		k := startRotator(t, a, nil)
		adopt(t, k, a.bundle(3, 24*time.Hour, []*authority{a, other})) // before there is an SVID
		a.set(nil, false)
		time.Sleep(time.Minute)
		id, changed := k.Current()
		if id == nil {
			t.Fatal("no SVID")
		}
		if id.Bundle.Generation() != 3 || len(id.Bundle.Roots()) != 2 {
			t.Errorf("the first SVID shows generation %d", id.Bundle.Generation())
		}
		wantCRLs(t, k, 2, "")
		<-changed // renewed
		next, _ := k.Current()
		if next.Leaf() == id.Leaf() || next.Bundle.Generation() != 3 {
			t.Errorf("an older answer took generation 3 back to %d", next.Bundle.Generation())
		}
		wantCRLs(t, k, 2, "")

		// Adopting the same bundle again notifies no reader.
		same := a.bundle(3, 24*time.Hour, []*authority{a})
		adopt(t, k, same)
		_, changed = k.Current()
		adopt(t, k, same)
		select {
		case <-changed:
			t.Error("the same bundle again was announced as a change")
		default:
		}
	})
}

// A generation stands for roots and CRLs together. A response brings newer roots but no CRLs, so its generation is
// reported only after Adopt. Otherwise a rotation could advance before the new issuer's CRL has arrived.
func TestD22ResponseDoesNotAdvanceTheGeneration(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		a := newAuthority(t, time.Hour)
		other := newAuthority(t, time.Hour)
		k := startRotator(t, a, nil)
		if id, _ := k.Current(); id.Bundle.Generation() != 0 {
			t.Errorf("before anything was adopted generation %d is shown", id.Bundle.Generation())
		}
		adopt(t, k, a.bundle(1, 24*time.Hour, []*authority{a}))
		a.respondWith(a.bundle(2, 24*time.Hour, []*authority{a, other}).WithCRLs(nil))
		_, changed := k.Current()
		<-changed // renewed
		id, _ := k.Current()
		if id.Bundle.Generation() != 1 || len(id.Bundle.Roots()) != 2 || len(id.Bundle.CRLs().DER()) != 1 {
			t.Errorf("%d roots and %d CRLs are shown as generation %d", len(id.Bundle.Roots()), len(id.Bundle.CRLs().DER()), id.Bundle.Generation())
		}
		if _, is := errors.AsType[*trust.Older](k.Adopt(a.bundle(1, 24*time.Hour, []*authority{a}))); !is {
			t.Error("roots that an answer has replaced were adopted")
		}
		adopt(t, k, a.bundle(2, 24*time.Hour, []*authority{a, other}))
		if id, _ := k.Current(); id.Bundle.Generation() != 2 || len(id.Bundle.CRLs().DER()) != 2 {
			t.Errorf("adopted: generation %d, %d CRLs", id.Bundle.Generation(), len(id.Bundle.CRLs().DER()))
		}
	})
}

// A server that missed a rotation signs under a removed root. Each of its responses is rejected, and the current SVID
// stays.
func TestD4ResponsesOfAStaleServerAreRejected(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		old := newAuthority(t, time.Hour)
		next := newAuthority(t, time.Hour)
		var mu sync.Mutex // guards both
		sleeps := false
		var refused []error
		sleep := func(is bool) {
			mu.Lock()
			defer mu.Unlock()
			sleeps = is
		}
		k := NewRotator(RotatorConfig{
			ID: old.id(), Logger: slog.New(slog.DiscardHandler), Observe: func(err error) {
				mu.Lock()
				defer mu.Unlock()
				refused = append(refused, err)
			},
			Issue: func(ctx context.Context, key crypto.Signer) (Issued, error) {
				mu.Lock()
				defer mu.Unlock()
				if sleeps {
					return old.issue(ctx, key) // under generation 1
				}
				return next.issue(ctx, key)
			},
		})
		next.respondWith(next.bundle(3, time.Hour, []*authority{next}).WithCRLs(nil))
		ctx, cancel := context.WithCancel(t.Context())
		go k.Run(ctx)
		defer cancel()
		synctest.Wait()
		adopt(t, k, next.bundle(3, 48*time.Hour, []*authority{next}))
		first, changed := k.Current()
		sleep(true)
		time.Sleep(45 * time.Minute)
		synctest.Wait()
		if now, _ := k.Current(); now.Leaf() != first.Leaf() {
			t.Error("an SVID that only a root vouches for which has left is served")
		}
		mu.Lock()
		last := refused[len(refused)-1]
		mu.Unlock()
		if err := last; err == nil || !strings.Contains(err.Error(), "generation 3 is already in use") {
			t.Errorf("the answer was not refused: %v", err)
		}
		sleep(false)
		<-changed
		if now, _ := k.Current(); now.Leaf() == first.Leaf() {
			t.Error("no other SVID from a server that is awake")
		}
	})
}

// Adopt rejects roots against which the current SVID does not verify (invariant 7), but Enforce accepts them.
func TestD6EnforcedRootsAreServed(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		a := newAuthority(t, time.Hour)
		other := newAuthority(t, time.Hour)
		k := startRotator(t, a, nil)
		before, changed := k.Current()
		b := other.bundle(9, 48*time.Hour, []*authority{other})
		if _, unfit := errors.AsType[*Unfit](k.Adopt(b)); !unfit {
			t.Error("roots that do not vouch for the SVID in use were taken")
		}
		if err := k.Enforce(b); err != nil {
			t.Fatal(err)
		}
		<-changed
		now, _ := k.Current()
		if now.Leaf() != before.Leaf() || now.Bundle.Generation() != 9 || !now.Bundle.Roots()[0].Equal(other.root) {
			t.Errorf("shown is generation %d", now.Bundle.Generation())
		}
	})
}

func TestInvariant7AdoptRefuses(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		a := newAuthority(t, time.Hour)
		k := startRotator(t, a, nil)
		before, _ := k.Current()
		other := newAuthority(t, time.Hour)
		if err := k.Adopt(other.bundle(9, time.Hour, []*authority{other})); err == nil || !strings.Contains(err.Error(), "does not verify against the new roots") {
			t.Errorf("another CA's roots: %v", err)
		}
		foreign, err := trust.ParseDomain("other")
		if err != nil {
			t.Fatal(err)
		}
		b, err := trust.NewBundle(foreign, 9, []*x509.Certificate{a.root})
		if err != nil {
			t.Fatal(err)
		}
		if err := k.Adopt(b); err == nil || !strings.Contains(err.Error(), "expected td") {
			t.Errorf("another domain's roots: %v", err)
		}
		if now, _ := k.Current(); now != before {
			t.Error("a refused bundle changed what is shown")
		}
	})
}

// A revoked SVID stays until it is replaced, and the replacement is requested at once, not at half of the lifetime.
func TestD6RevokedSVIDIsReplaced(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		a := newAuthority(t, 24*time.Hour)
		k := startRotator(t, a, nil)
		first, changed := k.Current() // serial 2
		a.set(errors.New("the identity is revoked"), false)
		adopt(t, k, a.bundle(2, 48*time.Hour, []*authority{a}, 2))
		<-changed
		now, changed := k.Current()
		if now.Leaf() != first.Leaf() || now.Bundle.CRLs().Check(now.Leaf()) == nil {
			t.Error("the revoked SVID should stay, with the CRL that names it")
		}
		time.Sleep(30 * time.Second)
		a.set(nil, false)
		<-changed // retried with backoff, not after 12 hours
		next, _ := k.Current()
		if next.Leaf() == first.Leaf() || time.Since(a.times()[1]) > 2*time.Minute {
			t.Error("no other SVID soon after the identity was restored")
		}
		if n := len(a.times()); n != 2 {
			t.Errorf("%d SVIDs were issued, want 2", n)
		}
		adopt(t, k, a.bundle(2, 48*time.Hour, []*authority{a}, 2)) // still lists only the old SVID
		time.Sleep(time.Minute)
		if n := len(a.times()); n != 2 {
			t.Errorf("%d SVIDs were issued because of a CRL that names another", n)
		}

		start := time.Now()
		adopt(t, k, a.bundle(2, 48*time.Hour, []*authority{a}, 2, 3))
		time.Sleep(revokedSpread)
		if times := a.times(); len(times) != 3 || times[2].Sub(start) > revokedSpread {
			t.Errorf("issued at %v; want another within %s", times, revokedSpread)
		}
	})
}

// A renewal can overtake the CRL of a new issuer. Its SVID then waits, but only briefly, and only for a revocation.
func TestANewIssuersSVIDWaitsForItsCRL(t *testing.T) {
	for name, c := range map[string]struct {
		revoked []int64
		arrives bool
		waits   time.Duration
		crls    int
	}{
		"the CRL arrives":    {[]int64{99}, true, time.Second, 2},
		"it does not":        {[]int64{99}, false, crlWait, 0},
		"nothing is revoked": {nil, false, 0, 0},
	} {
		synctest.Test(t, func(t *testing.T) {
			a := newAuthority(t, time.Hour)
			old := &authority{t: t, key: a.key, root: a.root}
			next := newAuthority(t, time.Hour)
			k := startRotator(t, a, nil)
			adopt(t, k, old.bundle(2, 24*time.Hour, []*authority{old}, c.revoked...))
			a.respondWith(old.bundle(3, 24*time.Hour, []*authority{old, next}).WithCRLs(nil))
			a.mu.Lock()
			a.key = next.key
			a.root = next.root
			a.mu.Unlock()
			first, _ := k.Current()
			time.Sleep(time.Until(k.RenewsAt()))
			if c.arrives {
				time.Sleep(c.waits)
				adopt(t, k, old.bundle(3, 24*time.Hour, []*authority{old, next}, c.revoked...))
			}
			id, changed := k.Current()
			for ; id.Leaf() == first.Leaf(); id, changed = k.Current() {
				<-changed
			}
			waited := time.Since(a.times()[1])
			if got := len(id.Bundle.CRLs().DER()); got != c.crls || (waited-c.waits).Abs() > time.Second/2 {
				t.Errorf("%s: the SVID was served after %s with %d CRLs", name, waited, got)
			}
		})
	}
}

// A machine that has missed a root rotation refuses the new roots, and with them the CRL that its next SVID needs.
func TestARefusedUpdateIsInstalledWithTheNextSVID(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		a := newAuthority(t, time.Hour)
		k := startRotator(t, a, nil)
		adopt(t, k, a.bundle(2, 24*time.Hour, []*authority{a}, 99))
		next := newAuthority(t, time.Hour)
		update := next.bundle(4, 24*time.Hour, []*authority{next}, 99)
		if _, unfit := errors.AsType[*Unfit](k.Adopt(update)); !unfit {
			t.Fatal("the update was not refused")
		}
		renew := func() *trust.Identity {
			k.Renew(0)
			synctest.Wait()
			id, _ := k.Current()
			return id
		}
		if id := renew(); id.Bundle.Generation() != 2 {
			t.Errorf("an SVID of the old root is served with generation %d", id.Bundle.Generation())
		}
		a.respondWith(update.WithCRLs(nil))
		a.mu.Lock()
		a.key = next.key
		a.root = next.root
		a.mu.Unlock()
		if id := renew(); id.Bundle.Generation() != 4 {
			t.Errorf("an SVID of the new root is not served at once, or has generation %d", id.Bundle.Generation())
		}
		wantCRLs(t, k, 1, "")
	})
}
