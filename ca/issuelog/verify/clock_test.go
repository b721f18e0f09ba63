package verify_test

import (
	"testing"
	"time"

	"github.com/chancery-project/chancery/ca/issuelog"
	"github.com/chancery-project/chancery/ca/issuelog/issuelogtest"
	"github.com/chancery-project/chancery/ca/issuelog/verify"
)

func TestIndexOfLooksBehindMisdatedEntries(t *testing.T) {
	// Each letter is a bundle: old, recent, or recent with the date of a clock that was reset.
	for bundles, want := range map[string]int64{
		"oooorrrr": 3, "oooooooo": 7, "rrrrrrrr": 0, "orrrxrrr": 0, "ooorrxxx": 2, "rxxxxxxr": 0,
	} {
		records := issuelogtest.Pairs(0, len(bundles)*issuelog.TileWidth/2)
		for i := range records {
			switch r := &records[i]; bundles[i/issuelog.TileWidth] {
			case 'o':
				r.Time = r.Time.AddDate(-1, 0, 0)
			case 'x':
				r.Time = time.Unix(int64(i), 0).UTC()
			}
		}
		r, err := verify.OpenReader(build(t, records, ""), "")
		if err != nil {
			t.Fatal(err)
		}
		if got, err := r.IndexOf(issuelogtest.Start); err != nil || got != want*issuelog.TileWidth {
			t.Errorf("%s: index %d, %v; want the start of bundle %d", bundles, got, err, want)
		}
	}
}
