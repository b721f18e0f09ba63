package linkerd

import (
	"cmp"
	"fmt"
	"maps"
	"slices"
	"strings"

	"k8s.io/apimachinery/pkg/labels"

	"github.com/chancery-project/chancery/internal/collect"
	"github.com/chancery-project/chancery/policy"
)

// grantsKey has everything that the grants of a port depend on, so that ports with equal keys can share one list.
type grantsKey struct {
	server                     *boundServer // nil for a port without one
	account, owner, replicaSet policy.Ref   // zero unless a policy targets them
}

// Ports returns a workload's port policies: one for each port that a Server, a probe or an annotation names, and one
// under port 0 for all others. It returns nothing if all ports are open by default, so that a workload which uses none
// of Linkerd's features has the same set as without them.
func (r *Resolver) Ports(w *policy.Workload) []policy.PortPolicy {
	c := r.compiled(w.Namespace)
	if c.closed != "" {
		return []policy.PortPolicy{{Ref: policy.Default(deny), Routes: onlyDefaultRoute, Broken: c.closed}}
	}
	pod := cmp.Or(w.Pod, &policy.Pod{})
	defaults := r.settings.podDefaults(pod, c.annotations)
	key, covered := r.targets(c, w, pod)
	servers, unknown := choose(c.selecting(w), w.Pod)
	openByDefault := defaults.policy == allUnauthenticated && len(defaults.opaque)+len(defaults.identity) == 0
	if len(servers) == 0 && !covered && openByDefault {
		return nil
	}
	numbers := slices.Concat([]uint16{0}, slices.Collect(maps.Keys(servers)), slices.Collect(maps.Keys(pod.Probes)),
		defaults.opaque, defaults.identity)
	numbers = collect.Distinct(numbers)
	out := make([]policy.PortPolicy, len(numbers))
	for i, port := range numbers {
		p := &out[i]
		p.Port = port
		key.server = servers[port]
		switch s := cmp.Or(key.server, servers[0]); {
		case s != nil && s.Broken != "": // an invalid Server closes the port
			p.Ref = s.Ref
			p.Broken = s.Broken
		case s != nil && s == servers[0]: // so does a Server whose port is unknown
			p.Ref = s.Ref
			p.Broken = unknown
		case s != nil:
			p.Ref = s.Ref
			p.Protocol = s.Protocol
			p.Broken = s.broken
			p.Grants = r.grants(c, w.Namespace, key)
			p.Routes = s.routes
		default: // no Server: the default policy, unless policies cover the workload
			var name string
			name, p.Protocol = defaults.at(port)
			p.Ref = policy.Default(name)
			p.Grants = r.defaults[name]
			if covered {
				p.Ref = policy.Default(deny)
				p.Grants = r.grants(c, w.Namespace, key)
			}
		}
		if p.Routes == nil {
			p.Routes = r.defaultRoutes(p.Protocol, pod.Probes[port])
		}
	}
	r.inheritNetworks(pod, out)
	return out
}

// targets returns the workload's account and owner if policies target them, and whether policies cover its ports
// without a Server.
func (r *Resolver) targets(c *compiled, w *policy.Workload, pod *policy.Pod) (key grantsKey, covered bool) {
	targeted := func(kind policy.Ref, name string) policy.Ref {
		ref := policy.Ref{Group: kind.Group, Kind: kind.Kind, Namespace: w.Namespace, Name: name}
		if _, ok := c.byTarget[ref]; !ok {
			return policy.Ref{}
		}
		covered = true
		return ref
	}
	key.account = targeted(kindServiceAccount, w.ServiceAccount)
	for _, k := range extendedKinds {
		if k.Kind == pod.OwnerKind && k != kindServiceAccount {
			key.owner = targeted(k, pod.OwnerName)
		}
	}
	if hash := w.Labels["pod-template-hash"]; pod.OwnerKind == "Deployment" && hash != "" {
		key.replicaSet = targeted(kindReplicaSet, pod.OwnerName+"-"+hash)
	}
	if r.settings.NamespaceWide {
		targeted(kindNamespace, w.Namespace)
	}
	return key, covered
}

func namespaceRef(name string) policy.Ref {
	return policy.Ref{Kind: kindNamespace.Kind, Namespace: name, Name: name}
}

// grants returns the explicit grants of a port, followed by that of its Server's access policy.
func (r *Resolver) grants(c *compiled, namespace string, key grantsKey) []*policy.Grant {
	all, ok := c.shared[key]
	if ok {
		return all
	}
	var lists [][]*policy.Grant
	for _, target := range []policy.Ref{key.account, key.owner, key.replicaSet} {
		if target != (policy.Ref{}) {
			lists = append(lists, c.byTarget[target])
		}
	}
	if key.server != nil || r.settings.NamespaceWide {
		lists = append(lists, c.byTarget[namespaceRef(namespace)])
	}
	if key.server == nil {
		all = sorted(lists...)
	} else {
		all = append(sorted(append(lists, key.server.own)...), r.defaults[key.server.AccessPolicy]...)
	}
	c.shared[key] = all
	return all
}

// selecting returns the Servers that select a workload's labels, oldest first.
func (c *compiled) selecting(w *policy.Workload) (out []*boundServer) {
	selects := func(s *boundServer) bool { return s.Pods.Matches(labels.Set(w.Labels)) }
	add := func(key string) { out = append(out, collect.Filter(c.servers[key], selects)...) }
	add("")
	for k, v := range w.Labels {
		add(k + "=" + v)
	}
	slices.SortFunc(out, func(x, y *boundServer) int {
		return cmp.Or(x.Created.Compare(y.Created), strings.Compare(x.Ref.Name, y.Ref.Name))
	})
	return slices.Compact(out)
}

// choose returns the Server of each port: the first that names it. A Server's port is unknown if the Server is invalid,
// or if it uses a port name and the pod is unknown. Such a Server is stored under port 0, and closes all ports that
// have no other. unknown is the reason in the second case.
func choose(servers []*boundServer, pod *policy.Pod) (byPort map[uint16]*boundServer, unknown string) {
	if len(servers) == 0 {
		return nil, ""
	}
	byPort = map[uint16]*boundServer{}
	for _, s := range servers {
		for _, port := range s.ports(pod) {
			if byPort[port] == nil {
				byPort[port] = s
			}
		}
	}
	if s := byPort[0]; s != nil && s.Broken == "" {
		unknown = fmt.Sprintf("it selects the port named %q, and the workload's port names are unknown", s.PortName)
	}
	return byPort, unknown
}

// ports returns the ports of a pod that the Server selects. It returns port 0 if they are unknown.
func (s *Server) ports(pod *policy.Pod) []uint16 {
	if s.PortName != "" && pod != nil {
		return pod.PortNames[s.PortName]
	}
	return []uint16{s.Port}
}

var onlyDefaultRoute = []*policy.Route{policy.DefaultRoute()}

// defaultRoutes returns the routes of a port that has none attached: the default route, and one for the paths of the
// pod's HTTP probes, if it has any.
func (r *Resolver) defaultRoutes(protocol policy.Protocol, probes []string) []*policy.Route {
	switch {
	case protocol == policy.ProtocolOpaque || protocol == policy.ProtocolTLS:
		return nil
	case protocol == policy.ProtocolGRPC || len(probes) == 0:
		return onlyDefaultRoute
	}
	var rule policy.RouteRule
	for _, path := range probes {
		rule.Matches = append(rule.Matches,
			policy.RouteMatch{Method: "GET", Path: policy.Value{Type: policy.Exact, Text: path}})
	}
	probe := &policy.Route{Ref: policy.Default(policy.DefaultProbe), Rules: []policy.RouteRule{rule}, Grants: r.probe}
	return []*policy.Route{policy.DefaultRoute(), probe}
}
