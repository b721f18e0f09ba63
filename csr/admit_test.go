package csr

import "testing"

// Nodes in two clusters may share a name; a noisy node in one must not count against the other.
func TestD19NodesOfTwoClustersAreNotOne(t *testing.T) {
	one := caller{Caller: Caller{Cluster: "one", Node: "worker"}}
	two := caller{Caller: Caller{Cluster: "two", Node: "worker"}}
	if one.nodeKey() == two.nodeKey() {
		t.Errorf("both are %q", one.nodeKey())
	}
	if unknown := (caller{Caller: Caller{Cluster: "one"}}); unknown.nodeKey() != "" {
		t.Errorf("a caller without a node is on %q", unknown.nodeKey())
	}
}
