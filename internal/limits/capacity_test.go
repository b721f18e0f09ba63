package limits

import (
	"slices"
	"testing"

	"github.com/prometheus/client_golang/prometheus"
)

func TestDeclaredLimits(t *testing.T) {
	reg := prometheus.NewPedanticRegistry()
	for _, u := range []Usage{{"b", 50, 100}, {"b", 7, 10}, {"a", 699, 1000}, {"unlimited", 5, 0}} {
		DeclareCapacity(reg, u.Name, func() (int64, int64) { return u.Used, u.Limit })
	}
	got := ReadCapacity(reg)
	if want := []Usage{{"a", 699, 1000}, {"b", 7, 10}}; !slices.Equal(got, want) || got[0].Near() || !got[1].Near() {
		t.Fatalf("got %v, want %v", got, want)
	}
	families, err := reg.Gather()
	var values []float64
	for _, f := range families {
		for _, m := range f.GetMetric() {
			values = append(values, m.GetGauge().GetValue())
		}
	}
	if want := []float64{1000, 10, 699, 7}; err != nil || !slices.Equal(values, want) {
		t.Errorf("exported %v, %v; want %v", values, err, want)
	}
}
