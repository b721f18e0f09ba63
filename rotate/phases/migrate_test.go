package phases

import (
	"fmt"
	"strings"
	"testing"

	"github.com/chancery-project/chancery/ca/document"
	"github.com/chancery-project/chancery/trust"
)

// A migration is refused for a target that is current, federated or another CA's, for a compromised key, and for an
// invalid share.
func TestD24InvalidMigrationsAreRefused(t *testing.T) {
	s := (&model{}).first()
	for _, c := range []struct {
		name   string
		change func(d *document.Document, q *Request)
		want   string
	}{
		{"as it is", func(*document.Document, *Request) {}, ""},
		{"to where it is", func(_ *document.Document, q *Request) { q.Migrate.Domain = td }, "already the current one"},
		{"to a federated one", func(d *document.Document, _ *Request) { d.Federated = map[string]*document.FederatedDomain{"new": {}} }, "federated"},
		{"to another authority's", func(d *document.Document, _ *Request) { d.Domains["other"] = &document.DomainState{Domain: "new"} }, "another authority"},
		{"to nowhere", func(_ *document.Document, q *Request) { q.Migrate.Domain = trust.Domain{} }, "no target trust domain"},
		{"of an issuer", func(_ *document.Document, q *Request) { q.Kind = document.KindIssuer }, "must be a root rotation"},
		{"of a compromised root", func(_ *document.Document, q *Request) { q.Reason = document.ReasonCompromised }, "a separate rotation"},
		{"of too many", func(_ *document.Document, q *Request) { q.Migrate.Share = 101 }, "share of 101"},
		{"of too few", func(_ *document.Document, q *Request) { q.Migrate.Share = -1 }, "share of -1"},
		{"of no namespace", func(_ *document.Document, q *Request) { q.Migrate.Namespaces = []string{"a/b"} }, "namespace"},
		{"of too many namespaces", func(_ *document.Document, q *Request) {
			for i := range 300 {
				q.Migrate.Namespaces = append(q.Migrate.Namespaces, fmt.Sprintf("ns-%d", i))
			}
		}, "300 namespaces"},
	} {
		d := s.doc.Clone()
		q := Request{Kind: document.KindRoot, Reason: document.ReasonRequested, Actor: "admin", ID: "1", Migrate: &Target{Domain: newTD, Share: All}}
		c.change(d, &q)
		err := Start(d, td, q, epoch)
		if (err == nil) != (c.want == "") || (err != nil && !strings.Contains(err.Error(), c.want)) {
			t.Errorf("%s: %v; want %q", c.name, err, c.want)
		}
		if refused := domain(d).Rotation == nil; refused != (err != nil) {
			t.Errorf("%s: %v, and it was begun: %t", c.name, err, !refused)
		}
	}
}

// A CA can migrate back to a former trust domain, with a new root. The domain that it leaves becomes a former one.
func TestMigrationBackToAFormerDomain(t *testing.T) {
	w := &model{start: []string{"migrate 100"}, consumer: onlyE}
	s := w.first()
	for range 20 {
		s = w.healthyMinute(s)
	}
	d := s.dom()
	if s.phase() != document.OutcomeDone || d.CurrentDomain(td) != newTD || len(d.Former) != 1 || d.Past[0].Migration.To != "new" {
		t.Fatalf("%s; %+v", s.phase(), d)
	}
	for _, a := range d.Authorities {
		if a.DomainOf(d.CurrentDomain(td)) != newTD {
			t.Errorf("%s %s is of %s", a.Kind, a.ID, a.DomainOf(d.CurrentDomain(td)))
		}
	}
	q := Request{Kind: document.KindRoot, Reason: document.ReasonRequested, Actor: "admin", ID: "2", Migrate: &Target{Domain: td, Share: All}}
	back := s.doc.Clone()
	if err := Start(back, newTD, q, at(s.now)); err != nil { // any domain of the lineage finds the CA
		t.Fatal(err)
	}
	if m := back.Rotating(td).Migration; m.From != "new" || m.To != "td" || Describe(back.Rotating(td)) != "migration 2 from new to td, issuing to all identities" {
		t.Errorf("%+v: %s", m, Describe(back.Rotating(td)))
	}
	state := back.Of(td)
	state.Become(td, td)
	if state.CurrentDomain(td) != td || fmt.Sprint(state.Former) != "[new]" {
		t.Errorf("%s, formerly %v", state.CurrentDomain(td), state.Former)
	}
}

// Holders of certificates of the old trust domain are listed in the phases issue and reissue.
func TestPresents(t *testing.T) {
	w := &model{start: []string{"migrate e"}, consumer: eAndC, commands: []string{"issue 100"}, life: 2}
	s := w.first()
	var seen []string
	for _, label := range strings.Split("start migrate e;drive;b follows;4 minutes;b writes;drive;b follows;c renews b;b writes;issue 100;b follows;drive;b follows;drive;b follows", ";") {
		next, err := w.runStep(s, label)
		if err != nil {
			t.Fatalf("%s: %v", label, err)
		}
		s = next
		if names, n := Presents(s.doc, td, w.evidence(&s), at(s.now)); n > 0 {
			seen = append(seen, fmt.Sprintf("%s: %d %s", s.phase(), n, names))
		}
	}
	const c = "1 [consumer 0000000000000005 (waiting until 2026-12-01T00:06:00Z at the latest)]"
	if got := strings.Join(seen, "; "); got != "issue: "+c+"; reissue: "+c { // at a share of 100, issue lists only clients that ask by name
		t.Error(got)
	}
}

// The error says that all identities have moved, instead of giving an empty range of shares.
func TestFullShareCannotShrink(t *testing.T) {
	m := &document.Migration{From: "old.example", To: "new.example", Share: All}
	if err := widen(&document.Rotation{Migration: m}, 10, nil); err == nil || !strings.Contains(err.Error(), "all identities already get new.example") {
		t.Error(err)
	}
	if err := widen(&document.Rotation{Migration: m}, All, nil); err != nil {
		t.Error(err)
	}
}
