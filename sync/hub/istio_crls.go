package hub

import (
	"time"

	"github.com/chancery-project/chancery/health/enforcement"
	"github.com/chancery-project/chancery/kube/dataplane"
)

// SetIstioCRLs sets the function that reports which of a cluster's Istio proxies have CRLs published for them. Without
// one, none have.
func (h *Hub) SetIstioCRLs(published func(cluster string) (ztunnel, sidecars bool)) {
	h.istioCRLs.Store(&published)
}

// IstioCRLs reports whether CRLs are published for a cluster's ztunnels and for its sidecars.
func (h *Hub) IstioCRLs(cluster string) (ztunnel, sidecars bool) {
	if published := h.istioCRLs.Load(); published != nil {
		return (*published)(cluster)
	}
	return false, false
}

// istioNotEnforcing describes those of the Istio API's identities whose proxies may not enforce CRLs.
func (h *Hub) istioNotEnforcing(ids []string, now time.Time) (lines []string) {
	if len(ids) == 0 {
		return nil
	}
	// holders summarizes the Istio clients that hold a certificate of one identity: whether any is known, whether one
	// of them does not enforce CRLs, and whether one runs Istio's Envoy.
	type holders struct{ any, ignoresCRLs, sidecar bool }
	byID := map[string]holders{}
	setups := map[string]enforcement.Setup{}
	for _, holding := range h.Ledger().Inventory.Holdings(now) {
		c := holding.Client
		if c.API != Istio {
			continue
		}
		if _, known := setups[c.Cluster]; !known {
			setups[c.Cluster] = enforcement.CRLs(h.IstioCRLs(c.Cluster))
		}
		e := dataplane.OfClient(c.API, c.Caller, c.Identity)
		was := byID[c.Identity]
		blind := enforcement.Revocation.On(e, setups[c.Cluster]).Outcome != enforcement.Enforced
		byID[c.Identity] = holders{true, was.ignoresCRLs || blind, was.sidecar || e == dataplane.Istio}
	}
	var blind, sidecars []string
	for _, id := range ids {
		// Without a known holder, nothing shows that the identity's proxy enforces CRLs.
		if of := byID[id]; of.ignoresCRLs || !of.any {
			blind = append(blind, id)
		} else if of.sidecar {
			sidecars = append(sidecars, id)
		}
	}
	if len(blind) > 0 {
		lines = append(lines, some(blind, "has a certificate", "have certificates")+
			" from the Istio API, whose clients get no CRLs from this server")
	}
	if len(sidecars) > 0 {
		lines = append(lines, "any gateway or waypoint among these: "+some(sidecars, "runs", "run")+
			" Istio's proxy, and before Istio 1.31.5 only sidecars get the published CRLs")
	}
	return lines
}
