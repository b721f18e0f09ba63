package document

import (
	"bytes"
	"path/filepath"
	"slices"
	"testing"
	"time"

	"github.com/chancery-project/chancery/ca/keys"
	"github.com/chancery-project/chancery/trust"
)

// Restoring an older document does not clear a taint, whether the replaced document still has the tainted authority or
// has removed it. Agents still find their pinned key.
func TestD6RestoringForgetsNoTaint(t *testing.T) {
	sealer := must(keys.CreateSealer(filepath.Join(t.TempDir(), "key")))
	old := New()
	old.State(backupTd).Authorities = []Authority{{ID: "r1", Kind: KindRoot}, {ID: "i1", Kind: KindIssuer}, {ID: "r0", Kind: KindRoot}, {ID: "r2", Kind: KindIssuer}}
	now := New()
	now.Version = 70
	s := now.State(backupTd)
	s.Authorities = []Authority{{ID: "r2", Kind: KindRoot}, {ID: "r0", Kind: KindRoot}}
	started := time.Date(2026, 11, 30, 12, 0, 0, 0, time.UTC)
	s.Past = []PastRotation{
		{Rotation: Rotation{Reason: ReasonCompromised, FromRoot: "r1", FromIssuer: "i1", ToRoot: "r2", Started: started}},
		{Rotation: Rotation{Reason: ReasonRequested, FromRoot: "r0"}},
	}
	if !must(MakeBundleKey(now, backupTd, sealer)) {
		t.Fatal("not made")
	}
	n := must(old.ReissueBy(now.Version, Import{Actor: "Alice"}))
	kept := KeepExport(n, now)
	if want := []string{"the taint of root r1, set at 2026-11-30T12:00:00Z: rotate it", "the taint of issuer i1, set at 2026-11-30T12:00:00Z: rotate it",
		"the bundle key " + trust.KeyFingerprint(s.BundleKey.Public)}; !slices.Equal(kept, want) {
		t.Errorf("kept %q", kept)
	}
	for _, a := range n.State(backupTd).Authorities {
		if tainted := a.ID == "r1" || a.ID == "i1"; tainted != (a.Tainted != nil) {
			t.Errorf("%s %s: tainted %v", a.Kind, a.ID, a.Tainted)
		}
	}
	if n.TaintedAt(backupTd) != n.Version || !bytes.Equal(n.State(backupTd).PublicBundleKey(), s.BundleKey.Public) {
		t.Errorf("tainted at %d of %d", n.TaintedAt(backupTd), n.Version)
	}
	if again := KeepExport(n, now); len(again) > 0 {
		t.Errorf("a second time: %q", again)
	}
	// A document that has a bundle key keeps it, and an authority that is already tainted keeps its taint time.
	s.Authorities[0].Tainted = &started
	other := must(now.ReissueBy(now.Version, Import{Actor: "Alice"}))
	own := New()
	own.State(backupTd).Authorities = s.Authorities
	if !must(MakeBundleKey(own, backupTd, sealer)) {
		t.Fatal("not made")
	}
	if kept := KeepExport(own, other); len(kept) > 0 || bytes.Equal(own.State(backupTd).PublicBundleKey(), other.State(backupTd).PublicBundleKey()) {
		t.Errorf("kept %q", kept)
	}
	if kept := KeepExport(New(), now); len(kept) > 0 {
		t.Errorf("a document of nothing keeps %q", kept)
	}
}

func TestD6RestoringDuringRetireKeepsTheTaint(t *testing.T) {
	old := New()
	now := New()
	old.State(backupTd).Authorities = []Authority{{ID: "r1", Kind: KindRoot}, {ID: "i1", Kind: KindIssuer}}
	now.State(backupTd).Authorities = []Authority{{ID: "r2", Kind: KindRoot}}
	now.State(backupTd).Rotation = &Rotation{
		Reason: ReasonCompromised, Phase: PhaseRetire, FromRoot: "r1", FromIssuer: "i1", ToRoot: "r2", Started: time.Now(),
	}
	if kept := KeepExport(old, now); len(kept) != 2 || len(old.State(backupTd).Authorities.Tainted()) != 2 {
		t.Errorf("kept %q", kept)
	}
}

// The replaced state has long dropped the abandoned root r2, and its record of the theft names only r1.
func TestARestoreRevivesNoKeyFromBeforeATheft(t *testing.T) {
	theft := time.Date(2026, 11, 30, 12, 0, 0, 0, time.UTC)
	authority := func(id string, created time.Duration) Authority {
		return Authority{ID: id, Kind: KindRoot, Created: theft.Add(created), KeyRef: "a key"}
	}
	rotation := PastRotation{Rotation: Rotation{Reason: ReasonCompromised, FromRoot: "r1", ToRoot: "r3", Started: theft}}
	for name, c := range map[string]struct {
		backup         Authority
		known, current []PastRotation
		want           bool
	}{
		"a key from before the theft":   {authority("r2", -time.Hour), nil, []PastRotation{rotation}, true},
		"without a theft":               {authority("r2", -time.Hour), nil, nil, false},
		"a later key":                   {authority("r4", time.Hour), nil, []PastRotation{rotation}, false},
		"a key that is still in use":    {authority("r0", -time.Hour), nil, []PastRotation{rotation}, false},
		"a backup that knows the theft": {authority("r3", 0), []PastRotation{rotation}, []PastRotation{rotation}, false},
	} {
		restored := New()
		restored.State(backupTd).Authorities = []Authority{c.backup}
		restored.State(backupTd).Past = c.known
		replaced := New()
		replaced.State(backupTd).Authorities = []Authority{authority("r0", -time.Hour)}
		replaced.State(backupTd).Past = c.current
		KeepExport(restored, replaced)
		if got := restored.State(backupTd).Authorities[0].Tainted != nil; got != c.want {
			t.Errorf("%s: tainted %t", name, got)
		}
	}
}
