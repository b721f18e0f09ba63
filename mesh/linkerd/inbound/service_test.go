package inbound

import (
	"context"
	"strings"
	"testing"
	"testing/synctest"

	pb "github.com/linkerd/linkerd2-proxy-api/go/inbound"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"
	"google.golang.org/protobuf/encoding/prototext"
	"google.golang.org/protobuf/proto"

	"github.com/chancery-project/chancery/mesh/linkerd/pods"
	"github.com/chancery-project/chancery/policy"
	"github.com/chancery-project/chancery/policy/attach"
	"github.com/chancery-project/chancery/policy/linkerd"
	"github.com/chancery-project/chancery/policy/parse"
	"github.com/chancery-project/chancery/policy/percluster"
)

const objects = `
apiVersion: policy.linkerd.io/v1beta3
kind: Server
metadata: {name: srv}
spec: {podSelector: {matchLabels: {app: web}}, port: 8080, proxyProtocol: HTTP/1}
---
apiVersion: policy.linkerd.io/v1beta3
kind: HTTPRoute
metadata: {name: r}
spec:
  parentRefs: [{kind: Server, name: srv}]
  hostnames: ["*.example.com"]
  rules:
  - matches: [{method: GET, path: {type: RegularExpression, value: /a|/ab}, headers: [{name: X-A, value: b}]}]
    filters: [{type: RequestHeaderModifier, requestHeaderModifier: {remove: [cookie]}}]
---
apiVersion: policy.linkerd.io/v1alpha1
kind: AuthorizationPolicy
metadata: {name: ap}
spec:
  targetRef: {group: policy.linkerd.io, kind: HTTPRoute, name: r}
  requiredAuthenticationRefs:
  - {group: policy.linkerd.io, kind: MeshTLSAuthentication, name: tls}
  - {group: policy.linkerd.io, kind: NetworkAuthentication, name: net}
---
apiVersion: policy.linkerd.io/v1alpha1
kind: MeshTLSAuthentication
metadata: {name: tls}
spec: {identities: ["*.west.example", "spiffe://cluster.local/ns/viz/sa/prom"]}
---
apiVersion: policy.linkerd.io/v1alpha1
kind: NetworkAuthentication
metadata: {name: net}
spec: {networks: [{cidr: 10.0.0.0/8, except: [10.0.0.1]}, {cidr: "fd00::/8"}]}
`

const encoded = `
labels: [{key: "group", value: "policy.linkerd.io"}, {key: "kind", value: "server"}, {key: "name", value: "srv"}]
protocol {http1 {routes {
  metadata {resource {group: "policy.linkerd.io", kind: "HTTPRoute", name: "r"}}
  hosts {suffix {reverse_labels: ["com", "example"]}}
  rules {
    matches {path {regex: "^(?:/a|/ab)$"}, method {registered: GET}, headers {name: "x-a", exact: "b"}}
    filters {request_header_modifier {add {}, set {}, remove: "cookie"}}
  }
  authorizations {
    metadata {resource {group: "policy.linkerd.io", kind: "authorizationpolicy", name: "ap"}}
    labels: [{key: "group", value: "policy.linkerd.io"}, {key: "kind", value: "authorizationpolicy"}, {key: "name", value: "ap"}]
    networks {net {ip {ipv4: 0x0a000000}, prefix_len: 8}, except {ip {ipv4: 0x0a000001}, prefix_len: 32}}
    networks {net {ip {ipv6 {first: 0xfd00000000000000}}, prefix_len: 8}}
    authentication {meshTLS {identities {
      identities {name: "prom.viz.serviceaccount.identity.linkerd.cluster.local"}
      identities {name: "spiffe://cluster.local/ns/viz/sa/prom"}
      suffixes {parts: ["west", "example"]}
    }}}
  }
}}}`

func pod(name, account, app string) *policy.Workload {
	return &policy.Workload{
		Namespace: "default", Name: name, ServiceAccount: account, Labels: map[string]string{"app": app}, Pod: &policy.Pod{},
	}
}

// newService returns a service whose caller is default/web, and whose policies have not been read yet.
func newService(t *testing.T) (s *Service, load func()) {
	var parser parse.Parser
	mesh := policy.Mesh{RootNamespace: "istio-system", TrustDomains: []string{"cluster.local"}}
	s = &Service{
		Policies: percluster.Of(attach.NewResolving(parser.Resolver(), mesh, "files")),
		Pods:     pods.NewIndex("east", "west"), Cluster: "west", Settings: linkerd.Defaults(),
		Caller: func(context.Context) (string, string, error) { return "default", "web", nil },
	}
	s.Pods.Replace("east", []*policy.Workload{pod("remote", "web", "web")})
	s.Pods.Replace("west", []*policy.Workload{pod("web-0", "web", "web"), pod("db-0", "db", "db")})
	return s, func() {
		all, err := parser.ParseYAML([]byte(objects), "test")
		if err != nil {
			t.Fatal(err)
		}
		s.Policies.All().Replace("files", all)
	}
}

func TestGetPort(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s, load := newService(t)
		load()
		want := &pb.Server{}
		if err := prototext.Unmarshal([]byte(encoded), want); err != nil {
			t.Fatal(err)
		}
		for _, workload := range []string{"default:web-0", `{"ns":"default","pod":"web-0"}`} {
			if got, err := s.GetPort(t.Context(), &pb.PortSpec{Workload: workload, Port: 8080}); !proto.Equal(got, want) {
				t.Errorf("%s: %v, %v", workload, got, err)
			}
		}
		for _, c := range []struct {
			workload string
			port     uint32
			want     codes.Code
		}{
			{"default:web-0", 0, codes.InvalidArgument}, {"default:web-0", 65536 + 8080, codes.InvalidArgument},
			{"web-0", 80, codes.InvalidArgument}, {`{"ns":`, 80, codes.InvalidArgument},
			{"other:web-0", 80, codes.PermissionDenied}, {"default:gone", 80, codes.NotFound},
			{"default:db-0", 80, codes.NotFound}, {"default:remote", 80, codes.NotFound},
			{`{"ns":"default","external_workload":"vm"}`, 80, codes.NotFound},
		} {
			if _, err := s.GetPort(t.Context(), &pb.PortSpec{Workload: c.workload, Port: c.port}); status.Code(err) != c.want {
				t.Errorf("%+v: %v", c, err)
			}
		}
	})
}

func TestWatchFollowsPoliciesAndPod(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s, load := newService(t)
		var sent []string
		ended := make(chan error)
		go func() {
			ended <- s.watch(t.Context(), &pb.PortSpec{Workload: "default:web-0", Port: 8080}, func(m *pb.Server) error {
				sent = append(sent, m.GetLabels()["name"])
				return nil
			})
		}()
		expect := func(want string) {
			t.Helper()
			synctest.Wait()
			if got := strings.Join(sent, " "); got != want {
				t.Fatalf("sent %q; want %q", got, want)
			}
		}
		expect("") // not the open default, before the policies are known
		load()
		expect("srv")
		relabeled := pod("web-0", "web", "web")
		relabeled.Labels["unrelated"] = "x"
		s.Pods.Put("west", relabeled)
		expect("srv")
		s.Pods.Put("west", pod("web-0", "web", "other"))
		expect("srv all-unauthenticated")
		s.Pods.Drop("west", pods.Key{Namespace: "default", Name: "web-0"})
		if err := <-ended; status.Code(err) != codes.NotFound || s.Watches() != 0 || len(s.Policies.All().Workloads()) != 0 {
			t.Errorf("the watch ended with %v, leaving %d workloads", err, len(s.Policies.All().Workloads()))
		}
	})
}
