package publish

import (
	"maps"
	"testing"

	"github.com/prometheus/client_golang/prometheus"
)

func TestEachTrustBundleCountsByItsOwnRoots(t *testing.T) {
	for _, c := range []struct {
		canary, live string
		current      float64
	}{{"old", "old", 0}, {"new", "old", 1}, {"old", "new", 1}, {"new", "new", 2}} {
		p := new(Writer)
		p.want.Store(&Contents{Roots: "new"})
		p.trust = newBundles(p)
		p.trust.found[Canary] = &found{TrustBundleState: TrustBundleState{Roots: c.canary}}
		p.trust.found[Live] = &found{TrustBundleState: TrustBundleState{Roots: c.live}}
		reg := prometheus.NewRegistry()
		reg.MustRegister(progress{p})
		got := map[string]float64{}
		for _, family := range must(reg.Gather()) {
			if family.GetName() != "chancery_publish_objects" {
				continue
			}
			for _, m := range family.GetMetric() {
				state := m.GetLabel()[1].GetValue()
				got[state] = m.GetGauge().GetValue()
			}
		}
		if want := map[string]float64{"current": c.current, "waiting": 2 - c.current}; !maps.Equal(got, want) {
			t.Errorf("canary with %s roots, live with %s roots: %v, want %v", c.canary, c.live, got, want)
		}
	}
}
