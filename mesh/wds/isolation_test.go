package wds

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"strings"
	"testing"
	"testing/synctest"

	core "github.com/envoyproxy/go-control-plane/envoy/config/core/v3"
	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/types/known/structpb"

	"github.com/chancery-project/chancery/mesh/registry"
	"github.com/chancery-project/chancery/policy"
	"github.com/chancery-project/chancery/trust/pki/pkitest"
)

// versions returns the resources in the view, without those of a namespace.
func (m *mesh) versions(except string) map[string]string {
	pkitest.Must(m.Published(m.Context(), "c1"))
	synctest.Wait()
	u, _ := pkitest.Must(m.builderOf("c1")).table.Since(0)
	all := map[string]string{}
	for key, r := range u.Put {
		if namespace, _ := classify(key); namespace != except {
			all[key] = r.Version
		}
	}
	return all
}

func TestTenantTakesNothingOver(t *testing.T) {
	const eastWest = `spec: {gatewayClassName: istio-east-west,
		listeners: [{protocol: HBONE}], addresses: [{value: %s}]}`
	for name, write := range map[string]func(m *mesh){
		"a pod at a pod's address":     func(m *mesh) { m.pod("c1/a/p", "10.2.0.1", "") },
		"a pod at a Service's address": func(m *mesh) { m.pod("c1/a/p", "10.96.0.1", "") },
		"a remote pod":                 func(m *mesh) { m.pod("c2/a/p", "10.96.0.1", "") },
		"a Service at a Service's":     func(m *mesh) { m.service("c1/a/s", 1, "", "") },
		"a Service at a remote one's":  func(m *mesh) { m.service("c2/a/s", 2, global, "") },
		"a network gateway": func(m *mesh) {
			m.put(Gateways, "c3/a/in", "", fmt.Sprintf(eastWest, "192.0.2.66"))
		},
		"a waypoint at another Service": func(m *mesh) {
			m.put(Gateways, "c1/a/wp", "", hbone+", status: {addresses: [{value: 10.96.0.1}]}")
		},
		"a slice": func(m *mesh) {
			m.service("c1/a/s", 9, "", "")
			m.put(registry.Slices, "c1/a/s", "kubernetes.io/service-name: s", `ports: [{name: a, port: 80}],
				endpoints: [{addresses: [10.96.0.1]},
				{addresses: [10.2.0.1], targetRef: {kind: Pod, namespace: shop, name: cart}}]`)
		},
		"entries": func(m *mesh) {
			m.waypoint("c1/a/wp", 9, "all")
			m.put(registry.WorkloadEntries, "c1/a/e", useWaypoint, "spec: {address: 10.2.0.1}")
			m.put(registry.ServiceEntries, "c1/a/e", useWaypoint, `spec: {addresses: [10.96.0.1, 0.0.0.0/0],
				hosts: [cart.shop.svc.cluster.local, x//Pod/shop/cart, wp.unusable-waypoint.invalid, api.example]}`)
		},
	} {
		inMesh(t, name, func(m *mesh) {
			for _, cluster := range m.config.Registry.Clusters() {
				m.put(registry.Namespaces, cluster+"//a", "", "")
				m.put(registry.Namespaces, cluster+"//shop", "", "")
			}
			m.service("c1/shop/cart", 1, "", "")
			m.service("c2/shop/remote", 2, global, "")
			m.service("c3/shop/far", 3, global, "")
			m.put(Gateways, "c3/istio-system/in", "", fmt.Sprintf(eastWest, "192.0.2.1"))
			before := m.versions("a")
			write(m)
			if after := m.versions("a"); !maps.Equal(before, after) {
				m.Errorf("other namespaces' resources were\n%v\nand are\n%v", before, after)
			}
			m.expect("bank", "10.96.0.1", "c1/shop/cart")
			m.expect("bank", "10.2.0.1", "c1/shop/cart")
			m.expect("bank", "10.96.0.2", "c2/shop/remote")
			m.expect("bank", "203.0.113.1", "passthrough")
			for _, s := range pkitest.Must(m.Published(m.Context(), "c1")).Services {
				foreign := strings.Contains(s.Hostname, "shop") || strings.Contains(s.Hostname, "unusable")
				if s.Namespace == "a" && foreign {
					m.Errorf("the tenant has the host %s", s.Hostname)
				}
			}
		})
	}
}

func TestAddressPassesToTheNextPod(t *testing.T) {
	inMesh(t, "the old pod is seen late", func(m *mesh) {
		m.pod("c1/a/old", "10.2.0.1", "")
		m.pod("c1/shop/new", "10.2.0.1", "")
		m.expect("bank", "10.2.0.1", "c1/a/old")
		m.warns("Pod shop/new: its address 10.2.0.1 belongs to Pod a/old")
		m.put(registry.Pods, "c1/a/old", "", "status: {podIP: 10.2.0.1}")
		m.expect("bank", "10.2.0.1", "c1/shop/new")
		m.config.Registry.Drop(keyAt(registry.Pods, "c1/a/old"))
		m.warns("")
	})
}

// flood adds a slice with endpoints that are not pods.
func (m *mesh) flood(service string, endpoints, ports int) {
	var list, addresses []string
	for i := range ports {
		list = append(list, fmt.Sprintf(`{"name": "p%d", "port": %[1]d}`, i+1))
	}
	for i := range endpoints {
		addresses = append(addresses, fmt.Sprintf(`{"addresses": ["172.16.%d.%d"]}`, i/256, i%256))
	}
	for kind, body := range map[*registry.Kind]string{
		registry.Services: `"spec": {"ports": [` + strings.Join(list, ",") + `]}`,
		registry.Slices: `"ports": [` + strings.Join(list, ",") + `], "endpoints": [` +
			strings.Join(addresses, ",") + `]`,
	} {
		m.config.Registry.Put(registry.Decode("c1", kind, fmt.Appendf(nil,
			`{"metadata": {"name": %q, "labels": {"kubernetes.io/service-name": %[1]q}}, %s}`, service, body), "a"))
	}
}

func TestNamespaceQuota(t *testing.T) {
	inMesh(t, "names", func(m *mesh) {
		m.service("c1/a/web", 1, "", "")
		others := m.versions("a")
		all := m.versions("")
		name := strings.Repeat("x", 2000) // stands for many more endpoints
		m.flood(name, 1500, 1)
		now := m.versions("")
		initial := &request{InitialResourceVersions: now}
		if n := proto.Size(initial); n > maxListed*11/10 || n < maxListed*9/10 || !maps.Equal(others, m.versions("a")) {
			m.Errorf("a client lists %d bytes, or other namespaces have changed", n)
		}
		m.expect("bank", "10.96.0.1", "c1/a/web")
		m.warns("Namespace a: ")
		m.config.Registry.Drop(keyAt(registry.Services, "c1/a/"+name))
		if m.warns(""); !maps.Equal(all, m.versions("")) {
			m.Error("the view has not recovered")
		}
	})
	inMesh(t, "ports", func(m *mesh) {
		m.flood("wide", 1000, 1000)
		if n := len(m.versions("")); n != 3 {
			m.Errorf("%d resources, want the two clients and the Service", n)
		}
		m.warns("its endpoints are left out")
	})
	inMesh(t, "pods do not outlast their policies", func(m *mesh) {
		big := policy.Match{Field: policy.FieldNamespace} // 1 MiB
		for i := range 16 {
			text := strings.Repeat(string(rune('a'+i)), 64<<10)
			big.Values = append(big.Values, policy.Value{Type: policy.Exact, Text: text})
		}
		m.config.Subscribe = func(w policy.Workload) Subscription {
			set := &policy.Set{
				Workload: w, Peer: policy.PeerModes{Mode: policy.Strict},
				Mesh: policy.Mesh{RootNamespace: "istio-system", TrustDomains: []string{"td"}, Paths: policy.PathBase},
			}
			for i := 0; w.Namespace == "a" && i < 17; i++ {
				set.Authorizations = append(set.Authorizations, &policy.Authorization{
					Ref:    policy.Ref{Kind: "AuthorizationPolicy", Namespace: "a", Name: fmt.Sprintf("p%02d", i)},
					Action: policy.Deny, Target: policy.Target{Namespace: "a"},
					Rules: []policy.Rule{{From: []policy.Clause{{big}}}},
				})
			}
			return fixedSet{set}
		}
		others := m.versions("a")
		m.pod("c1/a/p", "10.2.0.1", "")
		if all := m.versions(""); all["a c1//Pod/a/p"] != "" || len(all) != len(others)+15 {
			m.Errorf("published: %v", all)
		}
		m.warns("3 of its 18 resources cannot be sent")
	})
}

// pipe is a client's stream.
type pipe struct {
	ctx       context.Context
	requests  chan *request
	responses chan *response
}

func (m *mesh) connect(ctx context.Context, version string) (*pipe, <-chan error) {
	p := &pipe{m.Context(), make(chan *request, 1), make(chan *response)}
	done := make(chan error, 1)
	p.requests <- &request{TypeUrl: AddressType, Node: &core.Node{
		Metadata: pkitest.Must(structpb.NewStruct(map[string]any{"ISTIO_VERSION": version})),
	}}
	go func() { done <- m.ServeClient(ctx, "c1", "test", p) }()
	return p, done
}

func (p *pipe) RecvMsg(m any) error {
	select {
	case r := <-p.requests:
		proto.Merge(m.(proto.Message), r)
		return nil
	case <-p.ctx.Done():
		return p.ctx.Err()
	}
}

func (p *pipe) SendMsg(m any) error {
	select {
	case p.responses <- m.(*response):
		return nil
	case <-p.ctx.Done():
		return p.ctx.Err()
	}
}

func TestOlderZtunnelGetsNoTenantEntries(t *testing.T) {
	inMesh(t, "versions", func(m *mesh) {
		m.put(registry.ServiceEntries, "c1/a/e", useWaypoint, "spec: {hosts: [a.example]}")
		m.put(registry.ServiceEntries, "c1/istio-system/e", useWaypoint, "spec: {hosts: [b.example]}")
		for version, want := range map[string]int{"1.30.2": 1, "1.31.0-rc.0": 2} {
			p, _ := m.connect(m.Context(), version)
			if r := <-p.responses; len(r.Resources) != 2+want {
				m.Errorf("ztunnel %s got %v", version, r.Resources)
			}
		}
	})
}

func TestRevocationEndsAStreamThatIsNotRead(t *testing.T) {
	inMesh(t, "blocked in a send", func(m *mesh) {
		ctx, cancel := context.WithCancelCause(m.Context())
		_, done := m.connect(ctx, "")
		synctest.Wait()
		revoked := errors.New("revoked")
		cancel(revoked)
		synctest.Wait()
		if len(done) == 0 || !errors.Is(<-done, revoked) {
			m.Error("the stream is still open")
		}
	})
}
