package server

import (
	"slices"
	"testing"
)

func TestAReplicaRemembersItsNodes(t *testing.T) {
	s := &core{settings: new(Settings)}
	s.settings.State.Dir = t.TempDir()
	var nodes []string
	for _, node := range []string{"n1", "n2", "n1", ""} {
		t.Setenv(nodeVariable, node)
		nodes = s.rememberNode()
	}
	if !slices.Equal(nodes, []string{"n1", "n2"}) {
		t.Errorf("got %q", nodes)
	}
}
