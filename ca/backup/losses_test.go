package backup

import (
	"slices"
	"testing"
	"time"

	"github.com/chancery-project/chancery/ca/document"
	"github.com/chancery-project/chancery/ca/rows"
	"github.com/chancery-project/chancery/trust/pki/pkitest"
)

const domain = "example.org"

func first() *document.Document {
	d := document.New()
	d.Domains[domain] = &document.DomainState{
		BundleKey:   &document.BundleKey{Public: []byte("key")},
		Authorities: []document.Authority{{ID: "r1", Kind: document.KindRoot, State: document.StateActive}},
	}
	return d
}

// after returns the version that follows d. Its stored form is taken to be the name of its writer.
func after(d *document.Document, by string) *document.Document {
	next := pkitest.Must(d.Next([]byte(d.By)))
	next.By = by
	return next
}

func restored(d *document.Document, seen uint64, actor string) *document.Document {
	return pkitest.Must(d.ReissueBy(seen, document.Import{Actor: actor}))
}

// replace restores a backup over a state.
func replace(backup *document.Document, stored State) (next *document.Document, kept, lost []string) {
	next, kept, err := Merge(backup, 0, document.Import{Actor: "test", Time: time.Now()}, stored)
	if err != nil {
		panic(err)
	}
	for _, loss := range Losses(stored, backup, next, time.Now()) {
		lost = append(lost, loss.Text)
	}
	return next, kept, lost
}

func TestCompare(t *testing.T) {
	monday := after(first(), "mon")
	tuesday := after(after(monday, "noon"), "tue")
	back := restored(monday, tuesday.Version, "a")
	other := first()
	other.Domains[domain] = new(document.DomainState)
	for name, c := range map[string]struct {
		a, b *document.Document
		want Relation
	}{
		"itself":                          {monday, monday, Same},
		"a later version":                 {monday, tuesday, Earlier},
		"its restore":                     {monday, after(back, "x"), Earlier},
		"the restore of a later backup":   {monday, restored(tuesday, 0, "a"), Earlier},
		"the restore of an earlier one":   {tuesday, back, Forked},
		"a restore that was given up":     {back, restored(tuesday, back.Version, "a"), Forked},
		"two restores in one epoch":       {back, after(restored(monday, 0, "b"), "x"), Forked},
		"two restores in a row":           {monday, restored(back, 0, "a"), Unknown},
		"a store that was rolled back":    {tuesday, after(after(after(monday, "x"), "y"), "z"), Forked},
		"two writers of the same version": {after(monday, "x"), after(monday, "y"), Forked},
		"another CA":                      {monday, other, Unrelated},
	} {
		reverse := c.want
		if reverse == Earlier {
			reverse = Later
		}
		if got, back := Compare(c.a, c.b), Compare(c.b, c.a); got != c.want || back != reverse {
			t.Errorf("%s: %d and %d, want %d and %d", name, got, back, c.want, reverse)
		}
	}
}

func TestRestoreOfMachines(t *testing.T) {
	now := time.Now()
	export := first()
	export.Machines = map[string]*document.Machine{
		"same": {UID: "1"}, "evicted": {UID: "2"}, "blocked": {UID: "3"}, "reinstalled": {UID: "4"},
		"ci": {UID: "5", Expires: now.Add(-time.Hour)},
	}
	export.JoinTokens = map[string]*document.JoinToken{"unused": {}, "used": {Used: now}}
	export.Registrations = map[string]*document.Registration{"a": {Path: "/a"}, "b": {Path: "/b"}}
	current := after(export, "x")
	current.Machines = map[string]*document.Machine{"same": {UID: "1"}, "reinstalled": {UID: "6"}, "new": {UID: "7"}}
	current.Evictions = map[string]*document.Eviction{"blocked": {Time: now}}
	current.UsedTokens = map[string]time.Time{"oidc": now}
	current.Registrations = map[string]*document.Registration{"b": {Path: "/b"}, "c": {Path: "/c"}}

	next, kept, lost := replace(export, State{Document: current})
	if want := []string{
		"the enrollment of machine new: enroll it again",
		"the enrollment of machine reinstalled: enroll it again",
		"registration c (/c): create it again",
		"the deletion of registration a (/a): delete it again",
	}; !slices.Equal(lost, want) {
		t.Errorf("lost: %q, want %q", lost, want)
	}
	if want := []string{
		"the eviction of machine blocked", "the eviction of machine evicted", "the eviction of machine reinstalled",
	}; !slices.Equal(kept, want) {
		t.Errorf("kept: %q, want %q", kept, want)
	}
	if len(next.Machines) != 2 || next.Evictions["blocked"] == nil || next.UsedTokens["oidc"].IsZero() {
		t.Errorf("a spent credential works again: %+v", next)
	}
	if next.JoinTokens["unused"] != nil || next.JoinTokens["used"] == nil {
		t.Errorf("join tokens: %v", next.JoinTokens)
	}

	current.ClearInline()
	if next, _, _ := replace(export, State{Document: current, Partial: true}); len(next.Machines) != 5 {
		t.Errorf("damaged rows evicted machines: %v", next.Machines)
	}
}

// On a fork, only the record of an eviction proves it. A machine without one is named.
func TestEvictionsOnAFork(t *testing.T) {
	monday := first()
	monday.Machines = map[string]*document.Machine{"recorded": {UID: "1"}, "unrecorded": {UID: "2"}}
	tuesday := after(monday, "x")
	tuesday.Machines["new"] = &document.Machine{UID: "3", Enrolled: time.Now()}
	stored := restored(monday, tuesday.Version, "a")
	stored.Machines = nil
	stored.UsedTokens = map[string]time.Time{rows.EvictedID("1"): time.Now()}
	next, kept, lost := replace(tuesday, State{Document: stored})
	if !slices.Equal(kept, []string{"the eviction of machine recorded"}) || len(next.Machines) != 2 || !slices.Equal(lost,
		[]string{"the eviction of machine unrecorded: evict it again, unless that state never had it"}) {
		t.Errorf("kept %q, lost %q, machines %v", kept, lost, next.Machines)
	}
}

func TestALiftedBlockStaysLifted(t *testing.T) {
	stored := first()
	stored.Evictions = map[string]*document.Eviction{"vm": {Time: time.Now()}}
	backup := after(stored, "x")
	backup.Evictions = nil
	if next, kept, _ := replace(backup, State{Document: stored}); len(next.Evictions)+len(kept) > 0 {
		t.Errorf("kept %q", kept)
	}
}

func TestRestoreOfRevocations(t *testing.T) {
	now := time.Now()
	identity := func(name string) document.Revocation {
		return document.Revocation{ID: name, Predicate: document.Predicate{SPIFFEID: name}, Version: 1}
	}
	backup := first()
	backup.Domains[domain].Revocations = []document.Revocation{identity("lifted")}
	stored := after(backup, "x")
	s := stored.Domains[domain]
	s.Revocations = append(s.Revocations, identity("later"), identity("expired"))
	s.Revocations[0].Restored = &now
	s.Revocations[2].Until = new(now.Add(-time.Hour))
	next, kept, lost := replace(backup, State{Document: stored})
	got := next.Domains[domain].Revocations
	if len(got) != 3 || got[0].Restored != nil || got[1].ID != "later" || got[1].Version != next.Version ||
		len(kept) != 1 || !slices.Equal(lost, []string{"the restoration of lifted: restore it again"}) {
		t.Errorf("revocations %+v, kept %q, lost %q", got, kept, lost)
	}
}

// A taint outlasts the restore of a backup from before its key existed.
func TestTaintOfAJWTKeyThatTheBackupLacks(t *testing.T) {
	monday := first()
	tuesday := after(monday, "x")
	tuesday.Domains[domain].AddJWTKey(document.JWTKey{ID: "k", State: document.JWTActive})
	stored := after(tuesday, "y")
	stored.Domains[domain].TaintJWTKey("k", time.Now())
	stored, _, _ = replace(monday, State{Document: stored})
	next, _, _ := replace(tuesday, State{Document: stored})
	if published := next.Domains[domain].JWTKeys.Published(); len(published) > 0 {
		t.Errorf("published again: %v", published)
	}
}

func TestStatesThatTaintedEachOthersRootAreRefused(t *testing.T) {
	side := func(active, stolen string) *document.Document {
		d := first()
		d.Domains[domain].Authorities[0].ID = active
		d.Domains[domain].Past = []document.PastRotation{
			{Rotation: document.Rotation{Reason: document.ReasonCompromised, FromRoot: stolen}},
		}
		return d
	}
	if _, _, err := Merge(side("a", "b"), 0, document.Import{Actor: "test"}, State{Document: side("b", "a")}); err == nil {
		t.Error("a stolen root is active again")
	}
}
