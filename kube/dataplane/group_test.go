package dataplane

import (
	"slices"
	"testing"
)

func TestAGroupNamesItsFirstPodsInAnyOrder(t *testing.T) {
	var g Group
	for _, pod := range [][2]string{{"b", "4"}, {"b", "2"}, {"b", "5"}, {"b", "6"}, {"b", "1"}, {"a", "9"}, {"c", "0"}} {
		g = g.With(pod[0], pod[1])
	}
	if g.Workloads != 7 || !slices.Equal(g.Examples, []string{"a/9", "b/1", "b/2"}) {
		t.Errorf("got %v", g)
	}
}
