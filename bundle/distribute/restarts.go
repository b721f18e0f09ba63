package distribute

import (
	"cmp"
	"fmt"
	"maps"
	"math/big"
	"slices"
	"strings"
	"time"

	"github.com/chancery-project/chancery/ca/document"
	"github.com/chancery-project/chancery/health"
	"github.com/chancery-project/chancery/health/enforcement"
	"github.com/chancery-project/chancery/internal/collect"
	"github.com/chancery-project/chancery/internal/text"
	"github.com/chancery-project/chancery/kube/dataplane"
	"github.com/chancery-project/chancery/rotate/evidence"
)

// This file reports on clients without an agent. Nothing tells them of a revocation.

// maxRestarts is how many pods of one kind are named.
const maxRestarts = 20

func enforcerOf(c *evidence.Client) dataplane.Enforcer {
	return dataplane.OfClient(c.API, c.Caller, c.Identity)
}

// restarts names the pods whose certificates pass a test, in one line for each kind of client.
func (d *Distributor) restarts(revoked func(evidence.Holding) bool) (lines []string) {
	pods := map[dataplane.Enforcer]map[string]bool{}
	for _, h := range d.ledger.Inventory.LiveHoldings(time.Now()) {
		if !revoked(h) {
			continue
		}
		c := h.Client
		e := enforcerOf(h.Client)
		name := c.CallerPod
		if e == dataplane.Ztunnel {
			name += " on node " + c.Location
		} else if len(d.config.Clusters) > 1 {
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
func (d *Distributor) restartWarnings(p document.Predicate) []string {
	lines := d.restarts(func(h evidence.Holding) bool {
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

// revocationProblems returns the findings about clients that hold a revoked certificate, and that accept one.
func (d *Distributor) revocationProblems() (out []health.Finding) {
	if !d.selection().Revoking && !anyFound(d.manager.State().Counts) {
		return nil
	}
	set := d.manager.Set()
	restarts := d.restarts(func(h evidence.Holding) bool {
		serial, ok := new(big.Int).SetString(h.Leaf.Serial, 16)
		if !ok {
			return false
		}
		revoked, _ := set.Serial(serial)
		return revoked
	})
	if len(restarts) > 0 {
		out = append(out, health.Found("revocation.restart", health.Warning, "clients without an agent",
			"still hold revoked certificates: %s", strings.Join(restarts, "; ")))
	}
	// Count each pod once whose proxy does not enforce CRLs.
	var unenforced enforcement.Shares
	sidecars := false
	setups := map[string]enforcement.Setup{}
	seen := map[[2]string]bool{}
	for _, h := range d.ledger.Inventory.LiveHoldings(time.Now()) {
		c := h.Client
		e := enforcerOf(h.Client)
		if _, known := setups[c.Cluster]; !known {
			setups[c.Cluster] = enforcement.CRLs(d.hub.IstioCRLs(c.Cluster))
		}
		v := enforcement.Revocation.Judge(e, setups[c.Cluster], true)
		pod := [2]string{c.Cluster, c.CallerPod}
		if v.Gap() && e != dataplane.None && !seen[pod] { // an application may well check CRLs
			seen[pod] = true
			sidecars = sidecars || e == dataplane.Istio
			unenforced.Add(v, dataplane.One(c.CallerPod))
		}
	}
	if len(unenforced) > 0 {
		text := "is " + unenforced.String()
		if why := d.sidecarsUnenforced(); sidecars && why != "" {
			text += ". Istio's sidecars get no CRLs: " + why
		}
		out = append(out, health.Found("revocation.unenforced", health.Warning, "revocation", "%s", text))
	}
	return out
}
