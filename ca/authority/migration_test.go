package authority

import (
	"context"
	"crypto/x509"
	"errors"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/chancery-project/chancery/ca"
	"github.com/chancery-project/chancery/ca/document"
	"github.com/chancery-project/chancery/ca/store"
	"github.com/chancery-project/chancery/trust"
)

func parse(t *testing.T, name string) trust.Domain {
	t.Helper()
	td, err := trust.ParseDomain(name)
	if err != nil {
		t.Fatal(err)
	}
	return td
}

func parseID(t *testing.T, text string) trust.ID {
	t.Helper()
	id, err := trust.ParseID(text)
	if err != nil {
		t.Fatal(err)
	}
	return id
}

// change applies f to the document's state for the configured trust domain.
func change(t *testing.T, k *Manager, f func(next *document.Document, s *document.DomainState)) {
	t.Helper()
	if err := k.Change(t.Context(), func(next *document.Document) error { f(next, next.State(k.config.Domain)); return nil }); err != nil {
		t.Fatal(err)
	}
}

// migrate advances a migration to the phase in which both trust domains issue. Identities in the namespace "moved" get
// the new trust domain.
func migrate(t *testing.T, k *Manager) {
	t.Helper()
	rotating(t, k, document.KindRoot)
	change(t, k, func(_ *document.Document, s *document.DomainState) {
		s.Rotation.Migration = &document.Migration{From: "cluster.local", To: "new.example", Namespaces: []string{"moved"}}
	})
	if err := k.Successors.Make(t.Context(), "0123456789abcdef"); err != nil {
		t.Fatal(err)
	}
	phase(t, k, document.PhaseDistribute)
	phase(t, k, document.PhaseIssue)
}

func phase(t *testing.T, k *Manager, p document.Phase) {
	t.Helper()
	change(t, k, func(_ *document.Document, s *document.DomainState) { s.Rotation.Phase = p })
}

// give issues a certificate for id. It returns the ID that was issued, which may be in another trust domain, and the
// chain.
func give(t *testing.T, k *Manager, id trust.ID) (trust.ID, []*x509.Certificate) {
	t.Helper()
	issuer, as, err := k.Signing.IssuerFor(id)
	if err != nil {
		t.Fatalf("%s: %v", id, err)
	}
	key, err := ca.GenerateKey(ca.P256)
	if err != nil {
		t.Fatal(err)
	}
	token, err := issuer.Prepare(k.config.Profiles[0], ca.Request{ID: as, PublicKey: key.Public()})
	if err != nil {
		t.Fatalf("%s: %v", as, err)
	}
	made, err := issuer.Issue(t.Context(), token)
	if err != nil {
		t.Fatal(err)
	}
	leaf, err := x509.ParseCertificate(made.DER)
	if err != nil {
		t.Fatal(err)
	}
	return as, append([]*x509.Certificate{leaf}, issuer.Chain()...)
}

// verifies reports whether chain verifies against the roots of b by plain X.509 rules, ignoring trust domains.
func verifies(b *trust.Bundle, chain []*x509.Certificate) bool {
	roots := x509.NewCertPool()
	between := x509.NewCertPool()
	for _, r := range b.Roots() {
		roots.AddCert(r)
	}
	for _, c := range chain[1:] {
		between.AddCert(c)
	}
	_, err := chain[0].Verify(x509.VerifyOptions{Roots: roots, Intermediates: between, KeyUsages: []x509.ExtKeyUsage{x509.ExtKeyUsageServerAuth}})
	return err == nil
}

// TestD10MigrationIssuesEachDomainUnderItsOwnRoot checks that in each phase of a migration an identity gets the right
// trust domain for its namespace, and verifies only against that domain's root. Afterwards the config may name either
// domain.
func TestD10MigrationIssuesEachDomainUnderItsOwnRoot(t *testing.T) {
	c := setup(t, t.TempDir())
	c.MarkFile = filepath.Join(t.TempDir(), "state.mark")
	if _, err := Init(t.Context(), c, "test"); err != nil {
		t.Fatal(err)
	}
	k := openAsLeader(t, c)
	from := c.Domain
	to := parse(t, "new.example")
	web := parseID(t, "spiffe://cluster.local/ns/stays/sa/web")
	moved := parseID(t, "spiffe://cluster.local/ns/moved/sa/web")
	check := func(id trust.ID, want trust.Domain) {
		t.Helper()
		as, chain := give(t, k, id)
		b := k.Signing.issuer.Load().Bundle()
		got, _, err := trust.Verify(chain, trust.Only(b), time.Now())
		if err != nil || got != as || as != id.WithDomain(want) {
			t.Errorf("%s came as %s, %s, %v; want it in %s", id, as, got, err, want)
		}
		for _, other := range append(b.MigrationBundles(), b) {
			if verifies(other, chain) != (other.Domain() == want) {
				t.Errorf("%s verifies by the roots of %s: %t", as, other.Domain(), !(other.Domain() == want))
			}
		}
	}
	denied := func(id trust.ID, want string) {
		t.Helper()
		p, err := k.Signing.Issuers()
		if err != nil {
			t.Fatal(err)
		}
		if err := p.Allows(id); (err == nil) != (want == "") || (err != nil && !strings.Contains(err.Error(), want)) {
			t.Errorf("exactly %s: %v, want %q", id, err, want)
		}
	}
	check(web, from)
	rotating(t, k, document.KindRoot)
	change(t, k, func(_ *document.Document, s *document.DomainState) {
		s.Rotation.Migration = &document.Migration{From: "cluster.local", To: "new.example", Namespaces: []string{"moved"}}
	})
	before := k.Document().State(from).Generation
	if err := k.Successors.Make(t.Context(), "0123456789abcdef"); err != nil {
		t.Fatal(err)
	}
	s := k.Document().State(from)
	root := s.Authorities.Get(document.KindRoot, s.Rotation.ToRoot)
	issuer := s.Authorities.Get(document.KindIssuer, s.Rotation.ToIssuer)
	if root == nil || issuer == nil || root.Domain != "new.example" || issuer.Domain != "new.example" || issuer.RootID() != root.ID || s.Generation == before {
		t.Fatalf("the successors are %+v and %+v, generation %d", root, issuer, s.Generation)
	}
	phase(t, k, document.PhaseDistribute)
	if err := k.HoldsPrepared(t.Context()); err != nil {
		t.Fatal(err)
	}
	check(moved, from)
	denied(moved.WithDomain(to), "phase distribute of the migration from trust domain cluster.local to new.example; request "+moved.String())

	phase(t, k, document.PhaseIssue)
	check(moved, to)
	check(moved.WithDomain(to), to)
	check(web, from)
	check(web.WithDomain(to), from)
	for _, id := range []trust.ID{web, moved, web.WithDomain(to), moved.WithDomain(to)} {
		denied(id, "")
	}
	denied(parseID(t, "spiffe://stranger.example/ns/moved/sa/web"), "request "+moved.WithDomain(to).String())
	if all, err := k.CRLs.Signers(t.Context()); err != nil || len(all) != 2 || all[0].Issuer == nil || all[1].Issuer == nil {
		t.Errorf("CRLs: %+v, %v", all, err)
	}
	if names := k.Signing.Expiries(); len(names) != 4 {
		t.Errorf("%d certificates are watched: %v", len(names), names)
	}
	if all := k.Signing.Keys(); len(all) != 4 || all[1].Name != k.Signing.SecondKey() {
		t.Errorf("keys: %+v", all)
	}

	change(t, k, func(_ *document.Document, s *document.DomainState) {
		now := time.Now()
		s.Authorities.Activate(document.KindRoot, s.Rotation.ToRoot, now)
		s.Authorities.Activate(document.KindIssuer, s.Rotation.ToIssuer, now)
		s.Rotation.Phase = document.PhaseActivate
	})
	check(web, to)
	check(moved, to)
	denied(web, "request "+web.WithDomain(to).String())
	if i, err := k.Signing.Issuer(); err != nil || i.Domain() != to || i.Bundle().Domain() != from || k.CurrentDomain() != from || k.Signing.SecondKey() != "" {
		t.Errorf("%v, %v", i, err)
	}
	k.Renewer.reconcile(t.Context(), k.Signing.issuer.Load().Certificate().NotBefore.Add(4*24*time.Hour)) // as without a migration
	if next := k.Document().Prepared(from); next == nil || next.Domain != "new.example" {
		t.Errorf("the new issuer is followed by %+v", next)
	}

	change(t, k, func(d *document.Document, s *document.DomainState) {
		s.Become(from, to)
		s.DropRoot(s.Rotation.FromRoot)
		s.EndRotation("done", time.Now())
	})
	check(web, to)
	denied(web, "no longer issued, or not yet; request "+web.WithDomain(to).String())
	if b := k.Signing.issuer.Load().Bundle(); b.Domain() != to || len(b.Roots()) != 1 || len(b.MigrationBundles()) != 1 || len(b.MigrationBundles()[0].Roots()) != 0 || k.CurrentDomain() != to {
		t.Errorf("in the end the bundle is of %s, with %d roots and kin %v", b.Domain(), len(b.Roots()), b.MigrationBundles())
	}
	// A restart works with either name in the config, because both share one high-water mark.
	for _, name := range []trust.Domain{to, from} {
		c.Domain = name
		k = open(t, c)
		check(web, to)
	}
	c.Domain = parse(t, "stranger.example")
	if _, err := Open(t.Context(), c); err == nil || !strings.Contains(err.Error(), "stranger.example") {
		t.Errorf("a stranger's config: %v", err)
	}
	c.Domain = to
	if _, err := Init(t.Context(), c, "test"); !errors.Is(err, store.ErrConflict) {
		t.Errorf("an authority is made beside it: %v", err)
	}
}

// TestSecondIssuerIsRenewed checks that during a migration the new trust domain's issuer is renewed like any other: its
// successor is prepared at half its lifetime, and activated once its CRL is published.
func TestSecondIssuerIsRenewed(t *testing.T) {
	c := setup(t, t.TempDir())
	if _, err := Init(t.Context(), c, "test"); err != nil {
		t.Fatal(err)
	}
	k := openAsLeader(t, c)
	migrate(t, k)
	announced := 0
	failure := errors.New("the CRL is not out")
	k.Activator.Announce(func(context.Context) error { announced++; return failure })
	const day = 24 * time.Hour
	begin := time.Now()
	second := func() string { return k.Signing.pair.Load().Second.SKI() }
	was := second()
	k.secondRenewer.reconcile(t.Context(), begin.Add(3*day))
	if s := stateOf(k, k.Document()); s.Succession().NextSecond() != nil {
		t.Fatal("it is followed before half of its life")
	}
	k.secondRenewer.reconcile(t.Context(), begin.Add(4*day))
	k.secondRenewer.reconcile(t.Context(), begin.Add(4*day))
	s := stateOf(k, k.Document())
	next := s.Succession().NextSecond()
	if next == nil || next.Domain != "new.example" || len(s.Authorities) != 5 || second() != was {
		t.Fatalf("past half of its life it is followed by %+v, of %d authorities", next, len(s.Authorities))
	}
	k.Renewer.reconcile(t.Context(), begin.Add(4*day))
	if first := k.Document().Prepared(c.Domain); first == nil || first.Domain != "" || stateOf(k, k.Document()).Succession().NextSecond() == nil {
		t.Fatalf("the first one is followed by %+v", first)
	}
	k.secondRenewer.reconcile(t.Context(), begin.Add(5*day+time.Hour))
	if announced == 0 || second() != was {
		t.Fatalf("it signs before its CRL is out, after %d looks", announced)
	}
	failure = nil
	k.secondRenewer.reconcile(t.Context(), begin.Add(5*day+time.Hour))
	if second() != next.ID || stateOf(k, k.Document()).Authorities.Get(document.KindIssuer, was).State != document.StateRetiring {
		t.Fatalf("%s signs, want %s", second(), next.ID)
	}
	if as, chain := give(t, k, parseID(t, "spiffe://cluster.local/ns/moved/sa/web")); as.Domain() != parse(t, "new.example") || !chain[0].NotAfter.After(time.Now()) {
		t.Error(as)
	}
	if all, err := k.CRLs.Signers(t.Context()); err != nil || len(all) != 4 {
		t.Errorf("%d issuers sign CRLs, %v", len(all), err)
	}
}

// TestMigrationGoesOnWhereASecondIssuerCannotBeOpened checks that if the new trust domain's issuer key is unavailable,
// the old domain still issues and SecondIssuerErr reports the failure.
func TestMigrationGoesOnWhereASecondIssuerCannotBeOpened(t *testing.T) {
	c := setup(t, t.TempDir())
	if _, err := Init(t.Context(), c, "test"); err != nil {
		t.Fatal(err)
	}
	k := openAsLeader(t, c)
	migrate(t, k)
	if err := k.Signing.SecondIssuerErr(); err != nil {
		t.Fatal(err)
	}
	change(t, k, func(_ *document.Document, s *document.DomainState) {
		x := s.Authorities.Get(document.KindIssuer, s.Rotation.ToIssuer)
		x.Key = nil
		x.KeyRef = "token:gone"
	})
	k = open(t, c)
	if err := k.Signing.SecondIssuerErr(); err == nil || !strings.Contains(err.Error(), "trust domain new.example") {
		t.Errorf("%v", err)
	}
	if as, _ := give(t, k, parseID(t, "spiffe://cluster.local/ns/stays/sa/web")); as.Domain() != c.Domain {
		t.Error(as)
	}
	if _, _, err := k.Signing.IssuerFor(parseID(t, "spiffe://cluster.local/ns/moved/sa/web")); !errors.Is(err, ca.ErrNotReady) {
		t.Errorf("%v", err)
	}
	p, err := k.Signing.Issuers()
	if err != nil {
		t.Fatal(err)
	}
	for _, id := range []string{"spiffe://new.example/ns/moved/sa/web", "spiffe://new.example/ns/stays/sa/web"} {
		// a request for an exact ID gets a transient error, not a denial
		_, err := p.As(parseID(t, id))
		if denied := p.Allows(parseID(t, id)); denied != nil || !errors.Is(err, ca.ErrNotReady) {
			t.Errorf("exactly %s: denied %v, %v", id, denied, err)
		}
	}
}

// TestD4UnconfirmedReplicaBoundsBothDomains checks that during a migration a replica that cannot reach the store caps
// leaves in both trust domains at the earliest time their root can be removed. Completing the migration removes the old
// root, and a rollback removes the new one.
func TestD4UnconfirmedReplicaBoundsBothDomains(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c, r := record(quick(t, t.TempDir()))
		if _, err := Init(t.Context(), c, "test"); err != nil {
			t.Fatal(err)
		}
		k := openAsLeader(t, c)
		migrate(t, k)
		r.down.Store(true)
		time.Sleep(40 * time.Minute)
		k.Refresh(t.Context())
		left := time.Until(stateOf(k, k.Document()).Rotation.NotBefore)
		_, old := give(t, k, parseID(t, "spiffe://cluster.local/ns/stays/sa/web"))
		_, moved := give(t, k, parseID(t, "spiffe://cluster.local/ns/moved/sa/web"))
		if lifetime := time.Until(old[0].NotAfter); lifetime > left {
			t.Errorf("%s in the old trust domain, whose root may leave in %s", lifetime, left)
		}
		if lifetime := time.Until(moved[0].NotAfter); lifetime > left {
			t.Errorf("%s in the new trust domain, whose root may leave in %s after a rollback", lifetime, left)
		}
		time.Sleep(left)
		if _, _, err := k.Signing.IssuerFor(parseID(t, "spiffe://cluster.local/ns/moved/sa/web")); !errors.Is(err, ca.ErrNotReady) {
			t.Errorf("once it may have left: %v", err)
		}
	})
}

// TestWhatCannotMigrate checks that a migration is refused, with a remedy, for an unusable trust domain name or while a
// downstream CA has an unexpired issuer. Other CA setups may migrate.
func TestWhatCannotMigrate(t *testing.T) {
	c := setup(t, t.TempDir())
	doc, err := Init(t.Context(), c, "test")
	if err != nil {
		t.Fatal(err)
	}
	k := open(t, c)
	if err := k.Migratable(parse(t, "mesh.example")); err != nil {
		t.Fatal(err)
	}
	now := time.Now()
	root := doc.State(c.Domain).Authorities[0].ID
	offline := doc.Clone()
	offline.State(c.Domain).Authorities[0].Key = nil
	over := doc.Clone()
	over.State(c.Domain).DownstreamIssuers = []document.DownstreamIssuers{{To: "spiffe://cluster.local/ns/chancery/sa/east", Root: root, Until: now.Add(time.Hour)}}
	ended := doc.Clone()
	ended.State(c.Domain).DownstreamIssuers = []document.DownstreamIssuers{{To: "spiffe://cluster.local/ns/chancery/sa/east", Root: root, Until: now.Add(-time.Hour)}}
	for name, tc := range map[string]struct {
		doc  *document.Document
		to   string
		want []string
	}{
		"generated":    {doc, "mesh.example", nil},
		"offline":      {offline, "mesh.example", nil},
		"servers":      {over, "mesh.example", []string{"spiffe://cluster.local/ns/chancery/sa/east until", "`issuers`"}},
		"one label":    {doc, "new-td", nil},
		"a dot":        {doc, "mesh.", []string{"cannot issue certificates in trust domain mesh.:", "like prod or mesh.example"}},
		"servers gone": {ended, "mesh.example", nil},
	} {
		err := checkMigration(tc.doc, c.Domain, parse(t, tc.to), now)
		if (err == nil) != (tc.want == nil) || slices.ContainsFunc(tc.want, func(w string) bool { return !strings.Contains(err.Error(), w) }) {
			t.Errorf("%s: %v", name, err)
		}
	}
}
