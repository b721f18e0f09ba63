package authority

import (
	"context"
	"crypto/rand"
	"crypto/x509"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/chancery-project/chancery/ca/files"
	"github.com/chancery-project/chancery/internal/clock/clocktest"
	"github.com/chancery-project/chancery/internal/pki/pkitest"
)

// withClock runs f in simulated time, with a wall clock that it can set.
func withClock(t *testing.T, f func(*testing.T, Config, *clocktest.Clock)) {
	synctest.Test(t, func(t *testing.T) {
		wall := clocktest.New(t)
		wall.Do(func() { f(t, setup(t, t.TempDir()), wall) })
	})
}

func expectUnusable(t *testing.T, k *Keeper, reason string) {
	t.Helper()
	if _, err := k.Issuer(); err == nil || !strings.Contains(err.Error(), reason) {
		t.Errorf("the issuer's error is %v; want %q", err, reason)
	}
}

func TestPreparedIssuerFromTheFutureIsDropped(t *testing.T) {
	withClock(t, func(t *testing.T, c Config, wall *clocktest.Clock) {
		pkitest.Must(Init(t.Context(), c, "test"))
		k := driving(t, c)
		first := pkitest.Must(k.Issuer()).SKI()
		wall.Set(4 * 24 * time.Hour)
		if k.Mind(t.Context()); k.Document().Prepared(c.Domain) == nil {
			t.Fatal("no issuer was prepared")
		}
		wall.Set(0)
		if k.Mind(t.Context()); k.Document().Prepared(c.Domain) != nil || pkitest.Must(k.Issuer()).SKI() != first {
			t.Errorf("the authorities are %+v", k.stateOf(k.Document()).Authorities)
		}
	})
}

func TestPluggedInIssuerWaitsForTheClock(t *testing.T) {
	withClock(t, func(t *testing.T, c Config, wall *clocktest.Clock) {
		c.Plugged = &Plugged{Dir: t.TempDir(), Layout: files.CACerts}
		made := newCA(t, c)
		plugged(t, c.Plugged.Dir, made, made.Root)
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
		if _, err := k.Issuer(); err != nil || k.FilesError() != nil {
			t.Errorf("after the correction: %v; the files: %v", err, k.FilesError())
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
		future := sign(pkitest.Must(Request(t.Context(), c, "test", false)))
		if err := Import(t.Context(), c, "test", future); err != nil {
			t.Fatal(err)
		}
		wall.Set(0)
		k := driving(t, c)
		k.Mind(t.Context())
		expectUnusable(t, k, "in the future")
		if err := k.Import(t.Context(), "test", sign(pkitest.Must(k.Request(t.Context(), "test", false)))); err != nil {
			t.Fatal(err)
		}
		pkitest.Must(k.Issuer())
	})
}
