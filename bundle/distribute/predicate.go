package distribute

import (
	"fmt"
	"slices"
	"strings"

	"github.com/chancery-project/chancery/api/chanceryv1"
	"github.com/chancery-project/chancery/ca/document"
	"github.com/chancery-project/chancery/csr"
)

// predicateOf converts and validates a revocation predicate. A node is CLUSTER/NODE. Without CLUSTER, it is in the
// only configured cluster, or is a machine if there is no cluster.
func predicateOf(p *chanceryv1.Predicate, clusters []string) (out document.Predicate, err error) {
	out = document.Predicate{Serial: p.GetSerial(), SPIFFEID: p.GetSpiffeId()}
	if t := p.GetIssuedBefore(); t != nil {
		if err := t.CheckValid(); err != nil {
			return out, fmt.Errorf("issued_before: %w", err)
		}
		out.IssuedBefore = new(t.AsTime())
	}
	node := p.GetNode()
	if node == "" {
		return out, nil
	}
	cluster, name, ok := strings.Cut(node, "/")
	switch {
	case !ok && len(clusters) == 1:
		cluster = clusters[0]
		name = node
	case !ok && len(clusters) == 0:
		cluster = csr.MachineCluster
		name = node
	case !ok:
		return out, fmt.Errorf("node %.80q: several clusters are configured; use CLUSTER/NODE", node)
	}
	if !slices.Contains(clusters, cluster) && cluster != csr.MachineCluster {
		return out, fmt.Errorf("node %.80q: cluster %.80q is not configured; configured clusters: %v",
			node, cluster, clusters)
	}
	out.Cluster = cluster
	out.Node = name
	return out, nil
}

// qualifiedNode returns CLUSTER/NODE, or "" if there is no node.
func qualifiedNode(cluster, node string) string {
	if node == "" {
		return ""
	}
	return cluster + "/" + node
}

// reasons has the codes of RFC 5280 section 5.3.1 that a leaf can have. certificateHold is not offered, since nothing
// would lift it.
var reasons = map[string]int{
	"": 0, "keyCompromise": 1, "affiliationChanged": 3, "superseded": 4, "cessationOfOperation": 5,
	"privilegeWithdrawn": 9,
}

// Reasons returns the names of the reasons, by number.
func Reasons() []string {
	return []string{"keyCompromise", "affiliationChanged", "superseded", "cessationOfOperation", "privilegeWithdrawn"}
}

// ReasonCode returns the number of a reason, or 0.
func ReasonCode(name string) int { return reasons[name] }

func reasonName(n int) string {
	for name, x := range reasons {
		if x == n {
			return name
		}
	}
	return fmt.Sprint(n)
}
