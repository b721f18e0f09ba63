package fleet

import (
	"testing"
	"time"

	"github.com/chancery-project/chancery/ca/document"
	"github.com/chancery-project/chancery/internal/lib/pki/endorsement"
)

// A cluster that was upgraded keeps its format for a recovery key, but raises it to record an overrule.
func TestAnOverruleCountsOnceInAnEarlierFormat(t *testing.T) {
	d := &document.Document{Format: document.FleetFormat}
	have := &document.Parent{Pin: "stolen"}
	st := &state{keys: endorsement.Trust{Origin: "stolen", Pin: "stolen", Recovery: "offline"}}
	if p := withLocalFields(st, have, "stolen", d, time.Now()); p.Keys != (endorsement.Trust{}) {
		t.Errorf("format %d cannot store %+v", d.Format, p.Keys)
	}
	st.keys.Pin = "new"
	st.keys.Epoch = 7
	p := withLocalFields(st, have, "stolen", d, time.Now())
	if !p.Overrules(have) || withLocalFields(st, p, "stolen", d, time.Now()).Overrules(p) {
		t.Errorf("the overrule does not count exactly once: %+v", p.Keys)
	}
	d.Domains = map[string]*document.DomainState{"example.org": {Parent: p}}
	if _, err := d.SettleFormat(&document.Document{Format: document.FleetFormat}); err != nil {
		t.Error(err)
	}
}
