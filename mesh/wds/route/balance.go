package route

import (
	"cmp"
	"fmt"
	"slices"
	"strings"

	"github.com/chancery-project/chancery/api/istioworkload"
)

// sameCluster ends the hostname of a waypoint's twin, which only the endpoints in the client's cluster join.
const sameCluster = ".same-cluster.internal"

// choice is an endpoint that a service's load balancing may select.
type choice struct {
	*istioworkload.Workload
	port  uint32
	share float64 // the fraction of the connections that it gets
}

// balance returns the endpoints that connections to a service's port are spread over, with their shares. It records a
// step for each endpoint that it leaves out. waypoint is set if s is a waypoint's service.
func (t *trace) balance(s *istioworkload.Service, port uint32, waypoint bool) (best []choice) {
	lb := s.GetLoadBalancing()
	if len(lb.GetRoutingPreference()) > 0 {
		t.step("%s is balanced %s by %v", s.Hostname, lb.GetMode(), lb.GetRoutingPreference())
	}
	if host, twin := strings.CutSuffix(s.Hostname, sameCluster); twin {
		for _, w := range matching(t.Workloads, func(w *istioworkload.Workload) bool {
			return w.Services[s.Namespace+"/"+host] != nil && w.Services[key(s)] == nil
		}) {
			t.step("%s is excluded: it is in another cluster", w.Uid)
		}
	}
	var ranks []int
	var eligible []choice
	for _, w := range matching(t.Workloads, func(w *istioworkload.Workload) bool { return w.Services[key(s)] != nil }) {
		target, why := t.eligible(s, w, port, waypoint)
		rank, differs := t.rank(lb, w)
		if why == "" && lb.GetMode() == istioworkload.LoadBalancing_STRICT && differs != "" {
			why = "it is in another " + differs
		}
		if why != "" {
			t.step("%s is excluded: %s", w.Uid, why)
			continue
		}
		eligible = append(eligible, choice{w, target, 1})
		ranks = append(ranks, rank)
	}
	if eligible == nil {
		return nil
	}
	top := slices.Max(ranks)
	total := 0.0
	for i, c := range eligible {
		if ranks[i] < top {
			t.step("%s is a fallback: other endpoints are closer", c.Uid)
			continue
		}
		if c.Capacity != nil {
			c.share = float64(c.Capacity.Value)
		}
		best = append(best, c)
		total += c.share
	}
	for i := range best {
		best[i].share /= total
	}
	return best
}

// eligible returns an endpoint's port, or why it cannot be used.
func (t *trace) eligible(s *istioworkload.Service, w *istioworkload.Workload, port uint32,
	waypoint bool) (target uint32, why string) {
	target, listed := portOf(s.Ports, port)
	if own, ok := portOf(w.Services[key(s)].Ports, port); ok {
		target = own
	}
	switch {
	case !healthy(s, w):
		return 0, "it is not ready"
	case len(w.Addresses) == 0 && w.Hostname == "" && (w.Network == t.from.Network || w.NetworkGateway == nil):
		return 0, "it has no address"
	case listed && target != 0:
		return target, ""
	case waypoint && w.GetApplicationTunnel().GetPort() != 0:
		return port, ""
	}
	return 0, fmt.Sprintf("it does not serve port %d", port)
}

func healthy(s *istioworkload.Service, w *istioworkload.Workload) bool {
	return w.Status == istioworkload.WorkloadStatus_HEALTHY ||
		s.GetLoadBalancing().GetHealthPolicy() == istioworkload.LoadBalancing_ALLOW_ALL
}

func portOf(ports []*istioworkload.Port, port uint32) (target uint32, ok bool) {
	for _, p := range ports {
		if p.ServicePort == port {
			return p.TargetPort, true
		}
	}
	return 0, false
}

// rank returns how close an endpoint is to the client, higher being closer, and the first routing preference in which
// the two differ, such as "zone". Counting stops at the first difference, unless that is a leading NETWORK.
func (t *trace) rank(lb *istioworkload.LoadBalancing, w *istioworkload.Workload) (rank int, differs string) {
	if lb.GetMode() == istioworkload.LoadBalancing_UNSPECIFIED_MODE {
		return 0, ""
	}
	for i, scope := range lb.RoutingPreference {
		same := localityOf(t.from, scope) == localityOf(w, scope)
		leadingNetwork := i == 0 && scope == istioworkload.LoadBalancing_NETWORK
		if !same && differs == "" {
			differs = strings.ToLower(scope.String())
		}
		switch {
		case same && leadingNetwork: // outweighs all the rest, which still orders the endpoints of other networks
			rank += len(lb.RoutingPreference)
		case same:
			rank++
		case !leadingNetwork:
			return rank, differs
		}
	}
	return rank, differs
}

func localityOf(w *istioworkload.Workload, scope istioworkload.LoadBalancing_Scope) string {
	switch scope {
	case istioworkload.LoadBalancing_REGION:
		return w.GetLocality().GetRegion()
	case istioworkload.LoadBalancing_ZONE:
		return w.GetLocality().GetZone()
	case istioworkload.LoadBalancing_SUBZONE:
		return w.GetLocality().GetSubzone()
	case istioworkload.LoadBalancing_NODE:
		return w.Node
	case istioworkload.LoadBalancing_NETWORK:
		return w.Network
	}
	return cmp.Or(w.ClusterId, "Kubernetes") // ztunnel's default
}
