package document

import (
	"slices"
	"testing"
	"time"
)

func TestARestoreRecordsTheRootsOfDroppedIssuers(t *testing.T) {
	stored, _ := migrating(t, PhaseIssue)
	r := stored.State(td).Rotation
	restore := func(format int, at time.Time, over *Document) *Document {
		d := stored.Clone()
		d.Format = format
		d.Imported = &Import{Time: at}
		s := d.State(td)
		s.Authorities = slices.DeleteFunc(s.Authorities, func(a Authority) bool { return a.RootID() == r.ToRoot })
		d.RecordDropped(over)
		d.RecordDropped(over)
		return d
	}
	now := time.Now()
	once := restore(NewestFormat, now, stored)
	for _, d := range []*Document{once, restore(NewestFormat, now, once)} {
		if got := d.Imported.Dropped; len(got) != 1 || got[0].ID != r.ToIssuer || got[0].Root != r.ToRoot {
			t.Fatalf("the restore records %v; want issuer %s under %s", got, r.ToIssuer, r.ToRoot)
		}
	}
	crossed := stored.Clone()
	crossed.State(td).CrossSigned = []CrossSigned{{Signer: r.FromRoot, Root: r.ToRoot}}
	for name, d := range map[string]*Document{
		"in an earlier format":     restore(FormatDropped-1, now, stored),
		"after the expiry":         restore(NewestFormat, once.Imported.Dropped[0].Expires, once),
		"with a cross-certificate": restore(NewestFormat, now, crossed),
	} {
		if got := d.Imported.Dropped; len(got) > 0 {
			t.Errorf("%s, the restore records %v", name, got)
		}
	}
}
