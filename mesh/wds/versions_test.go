package wds

import (
	"slices"
	"sync/atomic"
	"testing"
	"testing/synctest"

	core "github.com/envoyproxy/go-control-plane/envoy/config/core/v3"
	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/types/known/structpb"

	"github.com/chancery-project/chancery/api/istiosecurity"
	"github.com/chancery-project/chancery/api/istioworkload"
	"github.com/chancery-project/chancery/internal/notify"
	"github.com/chancery-project/chancery/mesh/registry"
	"github.com/chancery-project/chancery/policy"
	"github.com/chancery-project/chancery/trust/pki/pkitest"
)

func TestDryRunsReachOnlyZtunnelsThatLogThem(t *testing.T) {
	inMesh(t, "versions", func(m *mesh) {
		m.config.Subscribe = func(w policy.Workload) Subscription {
			set := &policy.Set{
				Workload: w, Peer: policy.PeerModes{Mode: policy.Permissive},
				Mesh: policy.Mesh{RootNamespace: "istio-system", TrustDomains: []string{"td"}, Paths: policy.PathBase},
			}
			if w.Labels["app"] == "web" {
				set.Authorizations = []*policy.Authorization{{
					Ref:    policy.Ref{Kind: "AuthorizationPolicy", Namespace: "shop", Name: "trial"},
					Action: policy.Allow, DryRun: true, Rules: []policy.Rule{{}},
					Target: policy.Target{Namespace: "shop", Labels: w.Labels},
				}}
			}
			return fixedSet{set}
		}
		m.pod("c1/shop/web", "10.2.0.1", "app: web")
		web := pkitest.Must(m.Published(m.Context(), "c1")).Workloads["c1//Pod/shop/web"]
		for version, logs := range map[string]bool{"1.29.0": true, "1.31-dev": true, "1.28.9": false, "": false} {
			p := &pipe{m.Context(), make(chan *request, 1), make(chan *response)}
			p.requests <- &request{TypeUrl: AuthorizationType, Node: &core.Node{
				Metadata: pkitest.Must(structpb.NewStruct(map[string]any{"ISTIO_VERSION": version})),
			}}
			go m.ServeClient(m.Context(), "c1", "test", p)
			sent := (<-p.responses).Resources
			i := slices.IndexFunc(sent, func(r *Resource) bool { return r.Name == "shop/trial" })
			if i < 0 || !slices.Contains(web.AuthorizationPolicies, "shop/trial") {
				m.Fatalf("ztunnel %q got %v for a pod that refers to %v", version, sent, web.AuthorizationPolicies)
			}
			a := new(istiosecurity.Authorization)
			if err := proto.Unmarshal(sent[i].Resource.Value, a); err != nil {
				m.Fatal(err)
			}
			logged := a.DryRun && a.Action == istiosecurity.Action_ALLOW && len(a.Groups) == 1
			inert := a.Action == istiosecurity.Action_DENY && len(a.Groups) == 0
			if logged != logs || inert == logs {
				m.Errorf("ztunnel %q got %v", version, a)
			}
		}
	})
}

func TestServicesHaveTheirIPFamilies(t *testing.T) {
	for _, row := range []struct {
		name, labels, local, remote string
		want                        istioworkload.IPFamilies
	}{
		{"IPv4", "", "IPv4", "IPv6", istioworkload.IPFamilies_IPV4_ONLY},
		{"IPv6", "", "IPv6", "IPv4", istioworkload.IPFamilies_IPV6_ONLY},
		{"both", "", "IPv6, IPv4", "IPv4", istioworkload.IPFamilies_DUAL},
		{"unset", "", "", "IPv4", istioworkload.IPFamilies_AUTOMATIC},
		{"global", global, "IPv4", "IPv4", istioworkload.IPFamilies_IPV4_ONLY},
		{"global, and different in another cluster", global, "IPv4", "IPv6", istioworkload.IPFamilies_DUAL},
	} {
		inMesh(t, row.name, func(m *mesh) {
			for cluster, families := range map[string]string{"c1": row.local, "c2": row.remote} {
				m.put(registry.Namespaces, cluster+"//shop", "", "")
				m.put(registry.Services, cluster+"/shop/db", row.labels,
					"spec: {clusterIP: None, ports: [{port: 5432}], ipFamilies: ["+families+"]}")
			}
			s := pkitest.Must(m.Published(m.Context(), "c1")).Services["shop/db.shop.svc.cluster.local"]
			if s == nil || s.IpFamilies != row.want {
				m.Errorf("got %v, want %v", s, row.want)
			}
		})
	}
}

// Simulated time stands still here, so a view that polled would fail.
func TestANewTrustDomainIsSentAtOnce(t *testing.T) {
	inMesh(t, "twice", func(m *mesh) {
		var domain atomic.Pointer[string]
		var changed notify.Signal
		m.config.TrustDomain = func() string { return *domain.Load() }
		m.config.DomainChanged = changed.Next
		for _, want := range []string{"old", "new", "old"} {
			domain.Store(&want)
			changed.Notify()
			synctest.Wait()
			client := pkitest.Must(m.Published(m.Context(), "c1")).Workloads["c1//Pod/shop/client"]
			if client.TrustDomain != want {
				m.Errorf("the pod is in %s, want %s", client.TrustDomain, want)
			}
		}
	})
}
