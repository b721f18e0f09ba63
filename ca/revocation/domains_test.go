package revocation

import (
	"crypto/x509"
	"testing"
	"time"

	"github.com/chancery-project/chancery/ca"
	"github.com/chancery-project/chancery/ca/document"
	"github.com/chancery-project/chancery/trust"
)

// TestD22BothDomainsOfAMigrationAreRevoked checks that during a migration each issuer has a CRL, and that revoking an
// identity in one trust domain revokes its certificates in both. Peers reject only those, also after the migration.
func TestD22BothDomainsOfAMigrationAreRevoked(t *testing.T) {
	w := start(t, true)
	if !w.authority.Election.TakeLease(t.Context()) {
		t.Fatal("it does not drive")
	}
	to := must(trust.ParseDomain("new.example"))
	change := func(f func(s *document.DomainState)) {
		t.Helper()
		if err := w.authority.Change(t.Context(), func(next *document.Document) error { f(next.State(td)); return nil }); err != nil {
			t.Fatal(err)
		}
	}
	change(func(s *document.DomainState) {
		s.Rotation = &document.Rotation{
			ID: "m", Kind: document.KindRoot, FromRoot: s.Authorities[0].ID, FromIssuer: s.Authorities[1].ID, Phase: document.PhasePrepare,
			Started: time.Now(), Since: time.Now(), Migration: &document.Migration{From: "cluster.local", To: "new.example"},
		}
	})
	if err := w.authority.Successors.Make(t.Context(), "m"); err != nil {
		t.Fatal(err)
	}
	change(func(s *document.DomainState) { s.Rotation.Phase = document.PhaseIssue })
	chains := map[*x509.Certificate][]*x509.Certificate{}
	issue := func(id string) *x509.Certificate {
		t.Helper()
		p := must(w.authority.Signing.Issuers())
		i := must(p.As(must(trust.ParseID(id))))
		token := must(i.Prepare(w.profile, ca.Request{ID: must(trust.ParseID(id)), PublicKey: newKey().Public()}))
		leaf := must(x509.ParseCertificate(must(i.Issue(t.Context(), token)).DER))
		chains[leaf] = append([]*x509.Certificate{leaf}, i.Chain()...)
		return leaf
	}
	oldWeb := issue(web)
	newWeb := issue("spiffe://new.example/ns/foo/sa/web")
	oldDB := issue(db)
	newDB := issue("spiffe://new.example/ns/foo/sa/db")
	check := func(what string, revoked, good []*x509.Certificate) {
		t.Helper()
		l := w.refresh()
		w.expect(what, revoked, good)
		var issuers []*x509.Certificate
		for _, der := range l.Issuers {
			issuers = append(issuers, must(x509.ParseCertificate(der)))
		}
		b := l.Bundle.WithCRLs(must(trust.NewCRLs(l.Bundle, l.CRLs, issuers, time.Now())))
		for _, leaf := range append(revoked, good...) {
			_, _, err := trust.Verify(chains[leaf], trust.Only(b), time.Now())
			if refused := err != nil; refused != (leaf == oldWeb || leaf == newWeb) {
				t.Errorf("%s: a peer on %s: %v", what, leaf.URIs[0], err)
			}
			if err := b.Of(must(trust.LeafID(leaf)).Domain()).CRLs().Covers(leaf, time.Now()); err != nil {
				t.Errorf("%s: %v", what, err)
			}
		}
	}
	all := []*x509.Certificate{oldDB, newDB}
	l := w.refresh()
	if len(l.CRLs) != 2 || l.Bundle.Of(to) == nil {
		t.Fatalf("%d CRLs, and a bundle of %s with kin %v", len(l.CRLs), l.Bundle.Domain(), l.Bundle.MigrationBundles())
	}
	if r := w.revoke(document.Predicate{SPIFFEID: "spiffe://new.example/ns/foo/sa/web"}); r.Count != 2 {
		t.Errorf("it means %d certificates, want both", r.Count)
	}
	check("by the new name", []*x509.Certificate{oldWeb, newWeb}, all)
	for _, id := range []string{web, "spiffe://new.example/ns/foo/sa/web"} {
		if !w.manager.Set().Identity(id) {
			t.Errorf("%s may have certificates", id)
		}
	}
	// After the old root is removed, the new domain's certificate stays revoked. Either name restores the identity.
	change(func(s *document.DomainState) {
		s.Authorities.Activate(document.KindRoot, s.Rotation.ToRoot, time.Now())
		s.Authorities.Activate(document.KindIssuer, s.Rotation.ToIssuer, time.Now())
		s.Become(td, to)
		s.DropRoot(s.Rotation.FromRoot)
		s.EndRotation("done", time.Now())
	})
	check("in the end", []*x509.Certificate{newWeb}, []*x509.Certificate{newDB})
	if err := w.authority.Revoker.Restore(t.Context(), "unix:test", must(trust.ParseID(web)), time.Now()); err != nil {
		t.Error(err)
	}
	w.refresh()
	if w.manager.Set().Identity(web) {
		t.Error("it was restored by its old name, and is still refused")
	}
}
