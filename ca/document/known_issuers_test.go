package document

import (
	"slices"
	"testing"
	"time"
)

func TestARestoreRecordsTheRootsOfItsIssuers(t *testing.T) {
	stored, _ := migrating(t, PhaseIssue)
	r := stored.State(td).Rotation
	restore := func(format int, at time.Time, over *Document) *Document {
		d := stored.Clone()
		d.Format = format
		d.Imported = &Import{Time: at}
		s := d.State(td)
		s.Authorities = slices.DeleteFunc(s.Authorities, func(a Authority) bool { return a.RootID() == r.ToRoot })
		d.RecordIssuers(over)
		d.RecordIssuers(over)
		return d
	}
	now := time.Now()
	once := restore(NewestFormat, now, stored)
	for _, d := range []*Document{once, restore(NewestFormat, now, once)} {
		got := d.Imported.Issuers
		for id, root := range map[string]string{r.FromIssuer: r.FromRoot, r.ToIssuer: r.ToRoot} {
			if len(got) != 2 || !slices.ContainsFunc(got, func(x KnownIssuer) bool { return x.ID == id && x.Root == root }) {
				t.Fatalf("the restore records %v; want two issuers, with %s under %s", got, id, root)
			}
		}
	}
	crossed := stored.Clone()
	crossed.State(td).CrossSigned = []CrossSigned{{Signer: r.FromRoot, Root: r.ToRoot}}
	for name, d := range map[string]*Document{
		"in an earlier format":     restore(FormatImportedIssuers-1, now, stored),
		"after the expiry":         restore(NewestFormat, once.Imported.Issuers[0].Expires.Add(time.Hour), once),
		"with a cross-certificate": restore(NewestFormat, now, crossed),
	} {
		if got := d.Imported.Issuers; slices.ContainsFunc(got, func(x KnownIssuer) bool { return x.ID == r.ToIssuer }) {
			t.Errorf("%s, the restore records %v", name, got)
		}
	}
}
