package state

import (
	"slices"
	"testing"
	"time"

	"github.com/chancery-project/chancery/ca/document"
)

func TestRestoreOfMachines(t *testing.T) {
	now := time.Now()
	export := document.New()
	export.Machines = map[string]*document.Machine{
		"same": {UID: "1"}, "evicted": {UID: "2"}, "blocked": {UID: "3"}, "reinstalled": {UID: "4"},
		"ci": {UID: "5", Expires: now.Add(-time.Hour)},
	}
	export.JoinTokens = map[string]*document.JoinToken{"unused": {}, "used": {Used: now}}
	export.Registrations = map[string]*document.Registration{"a": {Path: "/a"}, "b": {Path: "/b"}}
	present := document.New()
	present.Version = 9
	present.Machines = map[string]*document.Machine{"same": {UID: "1"}, "reinstalled": {UID: "6"}, "new": {UID: "7"}}
	present.Evictions = map[string]*document.Eviction{"blocked": {Time: now}}
	present.UsedTokens = map[string]time.Time{"oidc": now}
	present.Registrations = map[string]*document.Registration{"b": {Path: "/b"}, "c": {Path: "/c"}}

	if got, want := lost(present, export), []string{
		"the eviction of machine evicted: evict it again",
		"the enrollment of machine new: enroll it again",
		"the key of machine reinstalled: evict it, and enroll it again",
		"the deletion of registration a (/a): delete it again",
		"registration c (/c): create it again",
	}; !slices.Equal(got, want) {
		t.Errorf("lost: %q, want %q", got, want)
	}
	restored, err := export.ReissueBy(present.Version, document.Import{Actor: "test"})
	if err != nil {
		t.Fatal(err)
	}
	if kept := document.KeepExport(restored, present); !slices.Equal(kept, []string{"the eviction of machine blocked"}) {
		t.Errorf("kept: %q", kept)
	}
	if restored.Machines["blocked"] != nil || restored.Evictions["blocked"] == nil || len(restored.UsedTokens) != 1 {
		t.Errorf("a spent credential can enroll again: %+v", restored)
	}
	if restored.JoinTokens["unused"] != nil || restored.JoinTokens["used"] == nil {
		t.Errorf("join tokens: %v", restored.JoinTokens)
	}
}

// An evicted machine can return with a join token. Its next eviction is either kept or listed as lost.
func TestRestoreOfAMachineThatWasEvictedTwice(t *testing.T) {
	first := time.Now().Add(-time.Hour)
	for _, c := range []struct {
		recorded time.Time
		kept     bool
	}{{first, false}, {first.Add(2 * time.Minute), true}} {
		export, present := document.New(), document.New()
		export.Evictions = map[string]*document.Eviction{"vm": {Time: first}}
		export.Machines = map[string]*document.Machine{"vm": {UID: "1", Enrolled: first.Add(time.Minute)}}
		present.Version, present.Evictions = 9, map[string]*document.Eviction{"vm": {Time: c.recorded}}
		listed := slices.Contains(lost(present, export), "the eviction of machine vm: evict it again")
		document.KeepExport(export, present)
		if kept := export.Machines["vm"] == nil; kept != c.kept || listed == kept {
			t.Errorf("eviction after %s: kept %t, listed as lost %t", c.recorded.Sub(first), kept, listed)
		}
	}
}
