package agent

import (
	"testing"

	"github.com/chancery-project/chancery/sds"
	"github.com/chancery-project/chancery/trust"
)

// TestInvariant6ViewOfOneIdentity checks that a new view is built only when the identity changes, and that the view is
// empty whenever there is no identity.
func TestInvariant6ViewOfOneIdentity(t *testing.T) {
	bundle := new(trust.Bundle)
	a := &trust.Identity{Bundle: bundle}
	b := &trust.Identity{Bundle: new(trust.Bundle)}
	v := &views{view: new(sds.View)}
	var last uint64
	for i, step := range []struct {
		id  *trust.Identity
		new bool
	}{{nil, false}, {a, true}, {a, false}, {b, true}, {nil, true}, {nil, false}, {a, true}} {
		view := v.build(inputs{id: step.id})
		if (view.Generation > last) != step.new {
			t.Errorf("step %d: generation %d after %d", i, view.Generation, last)
		}
		last = view.Generation
		if step.id == nil {
			if len(view.Identities)+len(view.Bundles) != 0 {
				t.Errorf("step %d: a view of nothing shows %+v", i, view)
			}
			continue
		}
		if len(view.Identities) != 1 || view.Identities[0] != step.id || len(view.Bundles) != 1 || view.Bundles[0] != step.id.Bundle {
			t.Errorf("step %d: the view shows %+v", i, view)
		}
	}
}
