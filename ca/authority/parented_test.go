package authority

import (
	"crypto/x509"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/chancery-project/chancery/ca"
	"github.com/chancery-project/chancery/ca/audit"
	"github.com/chancery-project/chancery/ca/document"
	"github.com/chancery-project/chancery/ca/plugged"
	"github.com/chancery-project/chancery/trust"
	"github.com/chancery-project/chancery/trust/pki"
)

// With a parent, an authority opens without an issuer; without one it does not.
func TestParentedOpensWithoutAnIssuer(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		root, cert := parentCA(t)
		c := setup(t, t.TempDir())
		c.Roots = []*x509.Certificate{cert}
		c.Parented = true
		if _, err := Init(t.Context(), c, "test"); err != nil {
			t.Fatal(err)
		}
		k := open(t, c)
		if _, err := k.Signing.Issuer(); err == nil || k.Signing.KeyName() != "" || len(k.Signing.Keys()) != 0 || len(k.Signing.Expiries()) != 0 {
			t.Errorf("there is an issuer: %v", err)
		}
		k.Renewer.reconcile(t.Context(), time.Now()) // does nothing, and tolerates the missing issuer
		der, err := k.Requests.ForAdmin(t.Context(), "test", "", false)
		if err != nil {
			t.Fatal(err)
		}
		if err := k.Importer.Import(t.Context(), "test", []*x509.Certificate{answer(t, root, der, time.Hour)}); err != nil {
			t.Fatal(err)
		}
		issue(t, k)
		issue(t, open(t, c))
		without := c
		without.Parented = false
		issue(t, open(t, without)) // the parent was removed from the config, but its issuer remains usable
		time.Sleep(2 * time.Hour)
		if _, err := open(t, c).Signing.Issuer(); err == nil {
			t.Error("an issuer that has ended is in use")
		}
		if _, err := Open(t.Context(), without); err == nil || !strings.Contains(err.Error(), "held externally") {
			t.Errorf("without a parent, and with an issuer that has ended: %v", err)
		}
	})
}

// If the authority has a generated root, a configured parent is not asked for issuers until a rotation switches to the
// parent's root.
func TestParentBesideOwnRoot(t *testing.T) {
	c := setup(t, t.TempDir())
	if _, err := Init(t.Context(), c, "test"); err != nil {
		t.Fatal(err)
	}
	c.Parented = true
	k := open(t, c)
	issue(t, k)
	if _, err := k.Requests.ForAdmin(t.Context(), "test", "", false); err == nil || !strings.Contains(err.Error(), "--new-root FILE") {
		t.Errorf("got %v", err)
	}
}

// An authority loaded from files can switch to a parent CA under the same root, because the adopted root stays pinned.
func TestPluggedInGoesOverToAParent(t *testing.T) {
	c := setup(t, t.TempDir())
	dir := t.TempDir()
	c.Plugged = &Plugged{Dir: dir, Layout: plugged.CACerts}
	made := newCA(t, c)
	writePlugged(t, dir, made, made.Root)
	if _, err := Init(t.Context(), c, "test"); err != nil {
		t.Fatal(err)
	}
	c.Plugged = nil
	c.Parented = true
	k := open(t, c)
	der, err := k.Requests.ForAdmin(t.Context(), "test", "", false)
	if err != nil {
		t.Fatal(err)
	}
	b, err := trust.NewBundle(c.Domain, 1, []*x509.Certificate{made.Root})
	if err != nil {
		t.Fatal(err)
	}
	root, err := ca.NewIssuer(ca.IssuerConfig{Domain: c.Domain, Key: made.RootKey, Chain: []*x509.Certificate{made.Root}, Bundle: b, LogID: ca.MinLogID, Log: c.Log})
	if err != nil {
		t.Fatal(err)
	}
	if err := k.Importer.Import(t.Context(), "test", []*x509.Certificate{answer(t, root, der, time.Hour)}); err != nil {
		t.Fatal(err)
	}
	issue(t, open(t, c))
}

// A server signs downstream issuers with its root on the requested terms, regardless of its own issuer's constraints. A
// server with an offline root returns an error.
func TestSignsIssuersOfOthers(t *testing.T) {
	c := setup(t, t.TempDir())
	if _, err := Init(t.Context(), c, "test"); err != nil {
		t.Fatal(err)
	}
	k := open(t, c)
	if err := k.Downstream.SignsIssuers(); err != nil {
		t.Fatal(err)
	}
	key, err := ca.GenerateKey(ca.P384)
	if err != nil {
		t.Fatal(err)
	}
	chain, err := k.Downstream.SignIssuer(t.Context(), key.Public(), ca.IssuerTerms{TTL: 2 * time.Hour, PathLen: 1}, audit.Requester{Method: "test"})
	if err != nil || len(chain) != 1 {
		t.Fatal(len(chain), err)
	}
	if cert := chain[0]; cert.MaxPathLen != 1 || !cert.IsCA || time.Until(cert.NotAfter) > 2*time.Hour || !trust.SameKey(cert.PublicKey, key.Public()) {
		t.Errorf("got %+v", cert)
	}
	if chain, err = k.Downstream.SignIssuer(t.Context(), key.Public(), ca.IssuerTerms{TTL: 5 * ca.DefaultRootTTL}, audit.Requester{}); err != nil {
		t.Fatal(err)
	}
	root, err := k.Document().Active(c.Domain, document.KindRoot)
	if err != nil {
		t.Fatal(err)
	}
	above, err := root.X509()
	if err != nil {
		t.Fatal(err)
	}
	if cert := chain[0]; cert.NotAfter.After(above.NotAfter) || cert.MaxPathLen != 0 || !cert.MaxPathLenZero {
		t.Errorf("an issuer of a long life ends at %s, path length %d", cert.NotAfter, cert.MaxPathLen)
	}
	if k.Document().Version != 1 {
		t.Error("the document changed")
	}

	_, elsewhere := parentCA(t)
	off := setup(t, t.TempDir())
	off.Roots = []*x509.Certificate{elsewhere}
	off.Parented = true
	if _, err := Init(t.Context(), off, "test"); err != nil {
		t.Fatal(err)
	}
	k = open(t, off)
	if err := k.Downstream.SignsIssuers(); err == nil || !strings.Contains(err.Error(), "cannot sign issuers") {
		t.Errorf("got %v", err)
	}
	if _, err := k.Downstream.SignIssuer(t.Context(), key.Public(), ca.IssuerTerms{TTL: time.Hour}, audit.Requester{}); err == nil {
		t.Error("signed without the root's key")
	}
}

// An issuer left in the prepared state by a crash is activated on the next start, even if the active one has expired.
func TestParentedTakesUpAPreparedIssuer(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		root, cert := parentCA(t)
		c := setup(t, t.TempDir())
		c.Roots = []*x509.Certificate{cert}
		c.Parented = true
		if _, err := Init(t.Context(), c, "test"); err != nil {
			t.Fatal(err)
		}
		k := open(t, c)
		ask := func(ttl time.Duration) []*x509.Certificate {
			der, err := k.Requests.ForAdmin(t.Context(), "test", "", false)
			if err != nil {
				t.Fatal(err)
			}
			return []*x509.Certificate{answer(t, root, der, ttl)}
		}
		if err := k.Importer.Import(t.Context(), "test", ask(time.Hour)); err != nil {
			t.Fatal(err)
		}
		if id, err := k.Importer.prepare(t.Context(), k.Change, "test", ask(4*time.Hour)); err != nil || id == "" {
			t.Fatal(id, err)
		}
		time.Sleep(2 * time.Hour)
		k = open(t, c)
		if _, err := k.Signing.Issuer(); err == nil {
			t.Fatal("an issuer that has ended is in use")
		}
		lead(t, k)
		k.Renewer.reconcile(t.Context(), time.Now())
		issue(t, k)
	})
}

// A parent may change to another root that was pinned with the first.
func TestIssuerUnderASecondPinnedRoot(t *testing.T) {
	first, firstCert := parentCA(t)
	second, secondCert := parentCA(t)
	c := setup(t, t.TempDir())
	c.Roots = []*x509.Certificate{firstCert, secondCert}
	c.Parented = true
	must(Init(t.Context(), c, "test"))
	k := openAsLeader(t, c)
	ask := func(root *ca.Issuer) []*x509.Certificate {
		return []*x509.Certificate{answer(t, root, must(k.Requests.ForAdmin(t.Context(), "test", "", false)), time.Hour)}
	}
	if err := k.Importer.Import(t.Context(), "test", ask(first)); err != nil {
		t.Fatal(err)
	}
	id := must(k.Importer.prepare(t.Context(), k.Change, "test", ask(second)))
	k.Renewer.reconcile(t.Context(), time.Now())
	if root := must(k.Document().Active(c.Domain, document.KindRoot)); k.Signing.InUse().SKI() != id || root.ID != pki.ID(secondCert) {
		t.Errorf("issuer %s signs under root %s; want issuer %s", k.Signing.InUse().SKI(), root.ID, id)
	}
}
