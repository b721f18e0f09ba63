package backup

import (
	"bytes"
	"fmt"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/chancery-project/chancery/ca/audit"
	"github.com/chancery-project/chancery/ca/document"
	"github.com/chancery-project/chancery/trust"
	"github.com/chancery-project/chancery/trust/pki/pkitest"
	"github.com/chancery-project/chancery/trust/spiffebundle"
)

const partner = "partner.example"

// importing returns the version after d, with a bundle of the partner.
func importing(d *document.Document, sequence uint64, at time.Time) *document.Document {
	d = after(d, "x")
	b := &spiffebundle.Bundle{Domain: pkitest.Must(trust.ParseDomain(partner)), Sequence: sequence, HasSequence: true}
	var err error
	d.Federated, _, err = document.StoreFederated(d.Federated, b, "admin", true, at)
	if err != nil {
		panic(err)
	}
	return d
}

func TestRestoreKeepsTheNewerFederatedBundle(t *testing.T) {
	now := time.Now()
	backup := importing(first(), 5, now)
	for _, sequence := range []uint64{6, 4} { // an admin can accept a lower one
		stored := importing(backup, sequence, now)
		next, kept, lost := replace(backup, State{Document: stored})
		if !bytes.Equal(next.Federated[partner].Bundle, stored.Federated[partner].Bundle) ||
			!strings.Contains(fmt.Sprint(kept), partner) || len(lost) > 0 {
			t.Errorf("sequence %d: bundle %s, kept %q, lost %q", sequence, next.Federated[partner].Bundle, kept, lost)
		}
		if next, kept, _ := replace(stored, State{Document: backup}); len(kept) > 0 {
			t.Errorf("a later backup gets bundle %s", next.Federated[partner].Bundle)
		}
	}

	h := history{backup, map[string]string{}}
	h.add(&audit.Record{
		Event: audit.Admin, Time: now.Add(time.Hour),
		Detail: "trust import: bundle of " + partner + ", sequence 6, roots 1",
	})
	if !strings.Contains(fmt.Sprint(h.lost), "update of the bundle of trust domain "+partner) {
		t.Errorf("the audit log shows only %q", h.lost)
	}
}

func TestRestoreListsChangedObjects(t *testing.T) {
	base := first()
	base.Machines = map[string]*document.Machine{"vm": {UID: "1", Path: "/a"}}
	base.Evictions = map[string]*document.Eviction{"banned": {}}
	base.Registrations = map[string]*document.Registration{"r": {Path: "/r"}}
	base.Domains[domain].Followed = new(document.Followed)
	edited := func(d *document.Document, edit func(*document.Document, *document.DomainState)) *document.Document {
		d = after(d, "y")
		edit(d, d.Domains[domain])
		return d
	}
	type doc = *document.Document
	type state = *document.DomainState
	announced := migrating(base, document.PhaseDistribute)
	for want, c := range map[string]struct{ backup, stored doc }{
		"every identity gets its name in example.org back": {base, migrated(base)},
		"the migration to trust domain new.example:":       {announced, migrating(announced, document.PhaseIssue)},
		"the start of the migration":                       {base, announced},
		"the cancellation of rotation m": {announced, edited(announced, func(_ doc, s state) {
			s.EndRotation("aborted", time.Now())
		})},
		"JWT key k (active)": {base, edited(base, func(_ doc, s state) {
			s.AddJWTKey(document.JWTKey{ID: "k", State: document.JWTActive})
		})},
		"SPIRE's bundle":       {base, edited(base, func(_ doc, s state) { s.Followed.Roots = [][]byte{{1}} })},
		"registration r (/r)":  {base, edited(base, func(d doc, _ state) { d.Registrations["r"].TTL = 60 })},
		"change of machine vm": {base, edited(base, func(d doc, _ state) { d.Machines["vm"].Path = "/b" })},
		"machine banned":       {base, edited(base, func(d doc, _ state) { d.Evictions = nil })},
	} {
		_, _, lost := replace(c.backup, State{Document: c.stored})
		if len(lost) != 1 || !strings.Contains(lost[0], want) {
			t.Errorf("lost %q, want %q", lost, want)
		}
	}
	seen := edited(base, func(d doc, _ state) { d.Machines["vm"].LastSeen = time.Now() })
	if _, kept, lost := replace(base, State{Document: seen}); len(slices.Concat(kept, lost)) > 0 {
		t.Errorf("without a change: kept %q, lost %q", kept, lost)
	}
}
