package control

import (
	"slices"
	"testing"

	"github.com/prometheus/client_golang/prometheus"

	"github.com/chancery-project/chancery/internal/limits"
	"github.com/chancery-project/chancery/mesh/registry"
)

func TestUsageIsThatOfTheFullestNamespace(t *testing.T) {
	var u budgetUsage
	reg := prometheus.NewRegistry()
	u.declare(reg)
	costing := func(encoded, derived int) *account {
		return &account{cost: cost{encoded: encoded, derived: derived}}
	}
	all := map[string]*budget{"a": {services: map[string]*account{}}, "b": {services: map[string]*account{}}}
	set := func(namespace, name string, a *account) (used []int64) {
		all[namespace].set(name, a)
		u.measure(all, map[string][]registry.Name{namespace: {{Namespace: namespace, Name: name}}})
		for _, x := range limits.ReadCapacity(reg) { // namespace bytes, Service bytes
			used = append(used, x.Used)
		}
		return used
	}
	set("a", "x", costing(10, 100))
	set("a", "y", costing(30, 100))
	if got := set("b", "x", costing(20, 50)); !slices.Equal(got, []int64{200, 30}) {
		t.Errorf("got %v", got)
	}
	if got := set("a", "y", nil); !slices.Equal(got, []int64{100, 20}) {
		t.Errorf("after a deletion: %v", got)
	}
}
