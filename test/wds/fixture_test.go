package wds_test

import (
	"cmp"
	"context"
	"encoding/json"
	"fmt"
	"log/slog"
	"maps"
	"net/netip"
	"slices"
	"strings"
	"testing"
	"testing/synctest"

	core "github.com/envoyproxy/go-control-plane/envoy/config/core/v3"
	discovery "github.com/envoyproxy/go-control-plane/envoy/service/discovery/v3"
	"google.golang.org/protobuf/proto"

	"github.com/chancery-project/chancery/api/istiosecurity"
	"github.com/chancery-project/chancery/api/istioworkload"
	"github.com/chancery-project/chancery/mesh/registry"
	"github.com/chancery-project/chancery/mesh/wds"
	"github.com/chancery-project/chancery/mesh/wds/route"
)

type (
	labels = map[string]string
	object = map[string]any
)

var global = labels{"istio.io/global": "true"}

func with(all ...labels) labels {
	out := labels{}
	for _, l := range all {
		maps.Copy(out, l)
	}
	return out
}

// multicluster has the clusters c1 and c2 on network n1, and c3 on n2. All objects are in namespace ns.
type multicluster struct {
	*testing.T
	config wds.Config
	server *wds.Server
	client *client // in c1; connected on first use
	ips    map[string]string
}

// run runs a subtest with clusters whose registry is synced and has the pod "client" in c1.
func run(t *testing.T, name string, test func(*multicluster)) {
	t.Run(name, func(t *testing.T) {
		synctest.Test(t, func(t *testing.T) {
			m := newMulticluster(t)
			m.sync()
			test(m)
		})
	})
}

func newMulticluster(t *testing.T) *multicluster {
	scopes, _, _ := wds.NewScopes(nil)
	return &multicluster{T: t, ips: map[string]string{}, config: wds.Config{
		Registry: registry.New([]string{"c1", "c2", "c3"}, wds.Gateways), ClusterDomain: "cluster.local",
		Networks: labels{"c1": "n1", "c2": "n1", "c3": "n2"}, TrustDomain: func() string { return "td" },
		Logger: slog.New(slog.DiscardHandler), Scopes: scopes, GatewayNamespaces: []string{"ns"},
	}}
}

func (m *multicluster) sync() {
	for _, cluster := range m.config.Registry.Clusters() {
		for _, kind := range m.config.Registry.Kinds() {
			m.config.Registry.Replace(cluster, kind, nil)
		}
		m.put(cluster, registry.Namespaces, "ns", nil, nil, nil)
		for _, node := range []string{"near", "near2", "far"} {
			m.put(cluster, registry.Nodes, node, labels{"topology.kubernetes.io/region": node[:3]}, nil, nil)
		}
	}
	m.pod("c1", "client", pod{})
}

func (m *multicluster) check(err error) {
	if m.Helper(); err != nil {
		m.Fatal(err)
	}
}

func (m *multicluster) put(cluster string, kind *registry.Kind, name string, l, annotations labels, body object) {
	o := object{"metadata": object{"name": name, "labels": l, "annotations": annotations}}
	maps.Copy(o, body)
	data, err := json.Marshal(o)
	m.check(err)
	m.config.Registry.Put(registry.Decode(cluster, kind, data, "ns"))
}

func (m *multicluster) drop(cluster string, kind *registry.Kind, name string) {
	key := registry.Key{Cluster: cluster, Kind: kind, Name: registry.Name{Namespace: "ns", Name: name}}
	if kind.ClusterScoped {
		key.Namespace = ""
	}
	m.config.Registry.Drop(key)
}

// ip returns the address of a pod, or of the Service CLUSTER/NAME.
func (m *multicluster) ip(name string) string {
	if m.ips[name] == "" {
		m.ips[name] = fmt.Sprintf("10.0.0.%d", len(m.ips)+1)
	}
	return m.ips[name]
}

type pod struct {
	node   string
	down   bool
	labels labels
}

func (m *multicluster) pod(cluster, name string, p pod) {
	ready := map[bool]string{false: "True", true: "False"}[p.down]
	m.put(cluster, registry.Pods, name, p.labels, labels{"ambient.istio.io/redirection": "enabled"}, object{
		"spec":   object{"serviceAccountName": name, "nodeName": cmp.Or(p.node, "near")},
		"status": object{"podIP": m.ip(name), "conditions": []object{{"type": "Ready", "status": ready}}},
	})
}

type service struct {
	labels, annotations labels
	spec                object
	pods                []string // created if they do not exist
}

// service adds a Service with the ports 80 and 15008.
func (m *multicluster) service(cluster, name string, s service) {
	ports := []object{{"name": "a", "port": 80}, {"name": "b", "port": 15008}}
	spec := object{"clusterIP": m.ip(cluster + "/" + name), "ports": ports}
	maps.Copy(spec, s.spec)
	m.put(cluster, registry.Services, name, s.labels, s.annotations, object{"spec": spec})
	var endpoints []object
	for _, p := range s.pods {
		if m.ips[p] == "" {
			m.pod(cluster, p, pod{})
		}
		endpoints = append(endpoints,
			object{"addresses": []string{m.ip(p)}, "targetRef": object{"kind": "Pod", "name": p}})
	}
	m.put(cluster, registry.Slices, name, labels{"kubernetes.io/service-name": name}, nil,
		object{"ports": ports, "endpoints": endpoints})
}

func (m *multicluster) gateway(cluster, name, class, addressType, address string) {
	m.put(cluster, wds.Gateways, name, labels{"istio.io/waypoint-for": "all"}, nil, object{
		"spec":   object{"gatewayClassName": class, "listeners": []object{{"protocol": "HBONE", "port": 15008}}},
		"status": object{"addresses": []object{{"type": addressType, "value": address}}},
	})
}

var (
	clusterOf   = map[byte]string{'a': "c1", 'b': "c2", 'r': "c3"}
	preferClose = object{"trafficDistribution": "PreferClose"}
	useWaypoint = labels{"istio.io/use-waypoint": "wp"}
)

// waypoint adds a waypoint to every cluster. A pod's first letter selects its cluster.
func (m *multicluster) waypoint(name string, l labels, spec object, pods ...string) {
	for _, cluster := range clusterOf {
		own := slices.DeleteFunc(slices.Clone(pods), func(p string) bool { return clusterOf[p[0]] != cluster })
		m.service(cluster, name, service{labels: l, spec: spec, pods: own})
		m.gateway(cluster, name, "istio-waypoint", "Hostname", name+".ns.svc.cluster.local")
	}
}

// standard adds c3's gateway, the GLOBAL waypoint wp, and the Service svc behind it.
func (m *multicluster) standard(scope labels, waypointPods ...string) {
	m.gateway("c3", "g", "istio-east-west", "IPAddress", "192.0.2.1")
	m.waypoint("wp", global, preferClose, waypointPods...)
	m.service("c1", "svc", service{labels: with(scope, useWaypoint), pods: []string{"p1"}})
}

// state returns what the ztunnel in c1 has received by now.
func (m *multicluster) state() *route.State {
	if m.client == nil {
		m.client = m.connect("c1", nil)
	}
	synctest.Wait()
	return m.client.state()
}

func (m *multicluster) svc(s *route.State) *istioworkload.Service {
	return s.Services["ns/svc.ns.svc.cluster.local"]
}

func (m *multicluster) route(s *route.State, from, to string) route.Result {
	return s.Route(s.Workloads["c1//Pod/ns/"+from], netip.MustParseAddrPort(m.ip(to)+":80"))
}

// expect checks the client's connections to a pod or Service, given as "NAME SHARE%" or "error SHARE%" for each hop.
func (m *multicluster) expect(to, want string) route.Result {
	m.Helper()
	return m.expectIn(m.state(), "client", to, want)
}

func (m *multicluster) expectIn(s *route.State, from, to, want string) route.Result {
	m.Helper()
	result := m.route(s, from, to)
	var got []string
	for _, h := range result.Hops {
		name := cmp.Or(h.Workload.GetName(), "passthrough")
		if h.Error != "" {
			name = "error"
		} else if h.Protocol == route.DoubleHBONE {
			name = "gateway"
		}
		got = append(got, fmt.Sprintf("%s %.0f%%", name, 100*h.Share))
	}
	if strings.Join(got, ", ") != want {
		m.Fatalf("connections to %s: %v, want %s\n%s", to, got, want, strings.Join(result.Steps, "\n"))
	}
	return result
}

// client is a delta ADS client that subscribes as ztunnel does.
type client struct {
	*multicluster
	ctx       context.Context
	requests  chan *discovery.DeltaDiscoveryRequest
	has       map[string]map[string]*wds.Resource // by type
	responses []*discovery.DeltaDiscoveryResponse
	observe   func() // after each response
	err       error
}

func (m *multicluster) dial(cluster string) *client {
	if m.server == nil {
		m.server = wds.New(m.config)
		m.Cleanup(m.server.Close)
	}
	c := &client{
		multicluster: m, ctx: m.Context(), requests: make(chan *discovery.DeltaDiscoveryRequest, 10), observe: func() {},
		has: map[string]map[string]*wds.Resource{wds.AddressType: {}, wds.AuthorizationType: {}},
	}
	go func(s *wds.Server) { c.err = s.Serve(c.ctx, cluster, "test", c) }(m.server)
	return c
}

// connect starts a client, with the resources of an earlier one if that is given.
func (m *multicluster) connect(cluster string, earlier *client) *client {
	c := m.dial(cluster)
	for _, typeURL := range []string{wds.AddressType, wds.AuthorizationType} {
		if earlier != nil {
			c.has[typeURL] = maps.Clone(earlier.has[typeURL])
		}
		c.requests <- &discovery.DeltaDiscoveryRequest{
			Node: &core.Node{Id: "ztunnel~1"}, TypeUrl: typeURL, InitialResourceVersions: c.versions(typeURL),
		}
		synctest.Wait()
	}
	return c
}

func (c *client) versions(typeURL string) labels {
	versions := labels{}
	for name, r := range c.has[typeURL] {
		versions[name] = r.Version
	}
	return versions
}

func (c *client) RecvMsg(m any) error {
	select {
	case r := <-c.requests:
		proto.Merge(m.(proto.Message), r)
		return nil
	case <-c.ctx.Done():
		return c.ctx.Err()
	}
}

func (c *client) SendMsg(m any) error {
	r := m.(*discovery.DeltaDiscoveryResponse)
	c.responses = append(c.responses, r)
	for _, resource := range r.Resources {
		c.has[r.TypeUrl][resource.Name] = resource
	}
	for _, name := range r.RemovedResources {
		delete(c.has[r.TypeUrl], name)
	}
	c.observe()
	return nil
}

// news returns the names that were sent, or removed (with a "-"), since the last call.
func (c *client) news() string {
	synctest.Wait()
	var names []string
	for _, r := range c.responses {
		for _, resource := range r.Resources {
			names = append(names, resource.Name)
		}
		for _, name := range r.RemovedResources {
			names = append(names, "-"+name)
		}
	}
	c.responses = nil
	slices.Sort(names)
	return strings.Join(names, " ")
}

func (c *client) state() *route.State {
	s := route.NewState()
	for _, r := range c.has[wds.AddressType] {
		a := new(istioworkload.Address)
		c.check(r.Resource.UnmarshalTo(a))
		s.Put(a)
	}
	return s
}

// policiesOf returns the policies that ztunnel applies to a workload. All that it refers to must have been received.
func (c *client) policiesOf(w *istioworkload.Workload) (all []*istiosecurity.Authorization) {
	for _, name := range w.GetAuthorizationPolicies() {
		if c.has[wds.AuthorizationType][name] == nil {
			c.Errorf("%s refers to %s, which the client lacks", w.Uid, name)
		}
	}
	for name, r := range c.has[wds.AuthorizationType] {
		a := new(istiosecurity.Authorization)
		c.check(r.Resource.UnmarshalTo(a))
		if a.Scope == istiosecurity.Scope_GLOBAL || slices.Contains(w.GetAuthorizationPolicies(), name) ||
			(a.Scope == istiosecurity.Scope_NAMESPACE && a.Namespace == w.GetNamespace()) {
			all = append(all, a)
		}
	}
	return all
}
