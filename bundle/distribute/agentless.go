package distribute

import (
	"cmp"
	"fmt"
	"maps"
	"slices"
	"strings"
	"time"

	"github.com/chancery-project/chancery/ca/document"
	"github.com/chancery-project/chancery/health/enforcement"
	"github.com/chancery-project/chancery/internal/collect"
	"github.com/chancery-project/chancery/internal/text"
	"github.com/chancery-project/chancery/kube/dataplane"
	"github.com/chancery-project/chancery/rotate/evidence"
)

// agentlessClients reports on the clients without an agent. Nothing tells them of a revocation.
type agentlessClients struct {
	ledger          *evidence.Ledger
	severalClusters bool // a pod's name needs its cluster
}

// maxRestarts is how many pods of one kind are named.
const maxRestarts = 20

func enforcerOf(c *evidence.Client) dataplane.Enforcer {
	return dataplane.OfClient(c.API, c.Caller, c.Identity)
}

// restarts names the pods whose certificates pass a test, in one line for each kind of client.
func (a agentlessClients) restarts(revoked func(evidence.Holding) bool) (lines []string) {
	pods := map[dataplane.Enforcer]map[string]bool{}
	for _, h := range a.ledger.Inventory.LiveHoldings(time.Now()) {
		if !revoked(h) {
			continue
		}
		c := h.Client
		e := enforcerOf(h.Client)
		name := c.CallerPod
		if e == dataplane.Ztunnel {
			name += " on node " + c.Location
		} else if a.severalClusters {
			name += " in cluster " + c.Cluster
		}
		pods[e] = collect.Put(pods[e], name, true)
	}
	for _, e := range enforcement.Enforcers {
		names := slices.Sorted(maps.Keys(pods[e]))
		if len(names) == 0 {
			continue
		}
		noun := map[dataplane.Enforcer]string{dataplane.Ztunnel: "ztunnel pod"}[e]
		count := text.Count(len(names), cmp.Or(noun, "pod"))
		names = text.First(names, maxRestarts)
		lines = append(lines, fmt.Sprintf("restart %s (%s), because %s", count, strings.Join(names, ", "),
			enforcement.RestartReason(e)))
	}
	return lines
}

// restartWarnings says what must be restarted because of a revocation. Call it before that is stored.
func (a agentlessClients) restartWarnings(p document.Predicate) []string {
	lines := a.restarts(func(h evidence.Holding) bool {
		switch {
		case p.Serial != "":
			return strings.TrimLeft(p.Serial, "0") == strings.TrimLeft(h.Leaf.Serial, "0")
		case p.SPIFFEID != "":
			return document.IdentityPath(p.SPIFFEID) == document.IdentityPath(h.Client.Identity)
		}
		matchesNode := p.Node == "" || h.Client.Location == p.Cluster+"/"+p.Node
		matchesTime := p.IssuedBefore == nil || h.Issued.Before(*p.IssuedBefore)
		return matchesNode && matchesTime
	})
	intro := "peers that check CRLs refuse a revoked certificate until it is replaced; after revoking, "
	if p.SPIFFEID != "" {
		intro = "a restored identity needs a new certificate; after `chancery restore`, "
	}
	for i := range lines {
		lines[i] = intro + lines[i]
	}
	return lines
}
