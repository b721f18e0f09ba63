package hub

import (
	"github.com/chancery-project/chancery/health/enforcement"
	"github.com/chancery-project/chancery/kube/dataplane"
	"github.com/chancery-project/chancery/rotate/evidence"
)

// istioNotEnforcing describes those of the Istio API's identities whose proxies may not enforce CRLs. published
// is Hub.IstioCRLs.
func istioNotEnforcing(
	ids []string, holdings []evidence.Holding, published func(cluster string) (ztunnel, sidecars bool),
) (lines []string) {
	// clients summarizes the Istio clients that hold a certificate of one identity: whether any is known, whether one
	// of them does not enforce CRLs, and whether one runs Istio's Envoy.
	type clients struct{ any, ignoresCRLs, sidecar bool }
	byID := map[string]clients{}
	setups := map[string]enforcement.Setup{}
	for _, holding := range holdings {
		c := holding.Client
		if c.API != Istio {
			continue
		}
		if _, known := setups[c.Cluster]; !known {
			setups[c.Cluster] = enforcement.CRLs(published(c.Cluster))
		}
		e := dataplane.OfClient(c.API, c.Caller, c.Identity)
		was := byID[c.Identity]
		blind := enforcement.Revocation.On(e, setups[c.Cluster]).Outcome != enforcement.Enforced
		byID[c.Identity] = clients{true, was.ignoresCRLs || blind, was.sidecar || e == dataplane.Istio}
	}
	var blind, sidecars []string
	for _, id := range ids {
		// Without a known client, nothing shows that the identity's proxy enforces CRLs.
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
