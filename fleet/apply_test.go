package fleet

import (
	"testing"
	"time"

	"github.com/chancery-project/chancery/ca/document"
	"github.com/chancery-project/chancery/trust/endorsement"
)

func TestAnOverruleCountsOnce(t *testing.T) {
	d := document.New()
	have := &document.Parent{Pin: "stolen"}
	st := &state{keys: endorsement.Trust{Origin: "stolen", Pin: "stolen", Recovery: "offline"}}
	st.keys.Pin = "new"
	st.keys.Epoch = 7
	p := withLocalFields(st, have, "stolen", d, time.Now())
	if !p.Overrules(have) || withLocalFields(st, p, "stolen", d, time.Now()).Overrules(p) {
		t.Errorf("the overrule does not count exactly once: %+v", p.Keys)
	}
}
