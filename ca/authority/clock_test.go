package authority

import (
	"context"
	"crypto/rand"
	"crypto/x509"
	"errors"
	"slices"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/chancery-project/chancery/ca/document"
	"github.com/chancery-project/chancery/ca/plugged"
	"github.com/chancery-project/chancery/internal/clock"
	"github.com/chancery-project/chancery/internal/clock/clocktest"
	"github.com/chancery-project/chancery/trust"
	"github.com/chancery-project/chancery/trust/pki/pkitest"
)

// withClock runs f in simulated time, with a wall clock that it can set.
func withClock(t *testing.T, f func(*testing.T, Config, *clocktest.Clock)) {
	synctest.Test(t, func(t *testing.T) {
		wall := clocktest.New(t)
		wall.Do(func() { f(t, setup(t, t.TempDir()), wall) })
	})
}

func expectUnusable(t *testing.T, k *Manager, reason string) {
	t.Helper()
	if _, err := k.Signing.Issuer(); err == nil || !strings.Contains(err.Error(), reason) {
		t.Errorf("the issuer's error is %v; want %q", err, reason)
	}
}

func TestPreparedIssuerFromTheFutureIsDropped(t *testing.T) {
	withClock(t, func(t *testing.T, c Config, wall *clocktest.Clock) {
		pkitest.Must(Init(t.Context(), c, "test"))
		k := openAsLeader(t, c)
		first := pkitest.Must(k.Signing.Issuer()).SKI()
		wall.Set(4 * 24 * time.Hour)
		if k.Reconcile(t.Context()); k.Document().Prepared(c.Domain) == nil {
			t.Fatal("no issuer was prepared")
		}
		wall.Set(0)
		if k.Reconcile(t.Context()); k.Document().Prepared(c.Domain) != nil || pkitest.Must(k.Signing.Issuer()).SKI() != first {
			t.Errorf("the authorities are %+v", stateOf(k, k.Document()).Authorities)
		}
	})
}

func TestPluggedInIssuerWaitsForTheClock(t *testing.T) {
	withClock(t, func(t *testing.T, c Config, wall *clocktest.Clock) {
		c.Plugged = &Plugged{Dir: t.TempDir(), Layout: plugged.CACerts}
		made := newCA(t, c)
		writePlugged(t, c.Plugged.Dir, made, made.Root)
		pkitest.Must(Init(t.Context(), c, "test"))
		running := open(t, c)
		wall.Set(-time.Hour)
		expectUnusable(t, running, "is not valid before")

		k := open(t, c)
		ctx, cancel := context.WithCancel(t.Context())
		defer synctest.Wait()
		defer cancel()
		go k.Run(ctx)
		time.Sleep(2 * time.Minute)
		expectUnusable(t, k, "in the future")
		wall.Set(0)
		time.Sleep(30 * time.Second)
		if _, err := k.Signing.Issuer(); err != nil || k.Files.Err() != nil {
			t.Errorf("after the correction: %v; the files: %v", err, k.Files.Err())
		}
	})
}

func TestImportedIssuerFromTheFutureCanBeReplaced(t *testing.T) {
	withClock(t, func(t *testing.T, c Config, wall *clocktest.Clock) {
		root := pkitest.New(t, "root", nil)
		c.Roots = []*x509.Certificate{root.Cert}
		pkitest.Must(Init(t.Context(), c, "test"))
		sign := func(der []byte) []*x509.Certificate {
			template := pkitest.New(t, "issuer", root).Cert
			template.SubjectKeyId = nil
			pub := pkitest.Must(x509.ParseCertificateRequest(der)).PublicKey
			der = pkitest.Must(x509.CreateCertificate(rand.Reader, template, root.Cert, pub, root.Key))
			return []*x509.Certificate{pkitest.Must(x509.ParseCertificate(der))}
		}
		wall.Set(48 * time.Hour)
		future := sign(pkitest.Must(Request(t.Context(), c, "test", "", false)))
		if err := Import(t.Context(), c, "test", future); err != nil {
			t.Fatal(err)
		}
		wall.Set(0)
		k := openAsLeader(t, c)
		k.Reconcile(t.Context())
		expectUnusable(t, k, "in the future")
		if err := k.Importer.Import(t.Context(), "test", sign(pkitest.Must(k.Requests.ForAdmin(t.Context(), "test", "", false)))); err != nil {
			t.Fatal(err)
		}
		pkitest.Must(k.Signing.Issuer())
	})
}

func TestSecondIssuerFromTheFutureIsReplaced(t *testing.T) {
	// By then the wrong clock has only prepared the successor, or has also activated it.
	for _, ahead := range []time.Duration{4 * 24 * time.Hour, 8 * 24 * time.Hour} {
		for _, restart := range []bool{false, true} {
			withClock(t, func(t *testing.T, c Config, wall *clocktest.Clock) {
				pkitest.Must(Init(t.Context(), c, "test"))
				k := openAsLeader(t, c)
				migrate(t, k)
				postdated := func() bool {
					return slices.ContainsFunc(stateOf(k, k.Document()).Authorities, func(a document.Authority) bool {
						return a.Domain == "new.example" && a.State != document.StateRetiring && a.Postdated(time.Now())
					})
				}
				wall.Set(ahead)
				k.Reconcile(t.Context())
				k.Reconcile(t.Context())
				if wall.Set(0); !postdated() {
					t.Fatalf("%s ahead, no second issuer was created", ahead)
				}
				if restart {
					k = openAsLeader(t, c)
				}
				k.Reconcile(t.Context())
				if k.Reconcile(t.Context()); postdated() || k.Signing.SecondIssuerErr() != nil {
					t.Errorf("%s ahead, restart %t: an issuer is still postdated; %v", ahead, restart, k.Signing.SecondIssuerErr())
				}
				for _, namespace := range []string{"moved", "stays"} {
					_, chain := give(t, k, parseID(t, "spiffe://cluster.local/ns/"+namespace+"/sa/web"))
					if _, _, err := trust.Verify(chain, trust.Only(k.Signing.issuer.Load().Bundle()), time.Now()); err != nil {
						t.Errorf("%s ahead, restart %t, namespace %s: %v", ahead, restart, namespace, err)
					}
				}
			})
		}
	}
}

func TestWrongClockDatesNoCutoff(t *testing.T) {
	withClock(t, func(t *testing.T, c Config, wall *clocktest.Clock) {
		pkitest.Must(Init(t.Context(), c, "test"))
		k := open(t, c)
		m := clock.NewMonitor()
		before := time.Now().UTC()
		k.UseClock(m)
		id := parseID(t, "spiffe://cluster.local/ns/shop/sa/cart")
		expect := func(accepted bool, p document.Predicate) {
			t.Helper()
			_, err := k.Revoker.Revoke(t.Context(), document.Revocation{Predicate: p, Time: time.Now(), Actor: "test"})
			if accepted != (err == nil) || (err != nil && !strings.Contains(err.Error(), "clock")) {
				t.Errorf("revoking %s: %v", p.String(), err)
			}
		}
		node := document.Predicate{Cluster: "k8s", Node: "a"}

		wall.Set(time.Hour) // a single server, which may have been suspended
		expect(false, document.Predicate{IssuedBefore: new(time.Now().UTC())})
		expect(true, document.Predicate{IssuedBefore: &before})
		expect(true, node)

		m.Heard(clock.Store, before) // now the clock is known to be wrong
		expect(false, node)
		expect(true, document.Predicate{SPIFFEID: id.String()})
		if err := k.Revoker.Restore(t.Context(), "test", id, time.Now()); !errors.Is(err, clock.ErrWrong) {
			t.Errorf("restoring: %v", err)
		}

		wall.Set(0)
		expect(true, document.Predicate{IssuedBefore: new(time.Now().UTC())})
		if err := k.Revoker.Restore(t.Context(), "test", id, time.Now()); err != nil {
			t.Error(err)
		}
	})
}
