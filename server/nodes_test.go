package server

import (
	"slices"
	"testing"
)

func TestAReplicaRemembersItsNodes(t *testing.T) {
	dir := t.TempDir()
	var nodes []string
	for _, node := range []string{"n1", "n2", "n1", ""} {
		t.Setenv(nodeVariable, node)
		nodes = rememberNode(dir, discard)
	}
	if !slices.Equal(nodes, []string{"n1", "n2"}) {
		t.Errorf("got %q", nodes)
	}
}
