package e2e

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"maps"
	"net"
	"net/netip"
	"path/filepath"
	"strings"
	"testing"
	"time"

	discovery "github.com/envoyproxy/go-control-plane/envoy/service/discovery/v3"
	"golang.org/x/net/proxy"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/metadata"
	"google.golang.org/grpc/status"
	rbacv1 "k8s.io/api/rbac/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/apis/meta/v1/unstructured"
	"k8s.io/apimachinery/pkg/types"
	"sigs.k8s.io/yaml"
)

const gatewayCRD = `
apiVersion: apiextensions.k8s.io/v1
kind: CustomResourceDefinition
metadata:
  name: gateways.gateway.networking.k8s.io
  annotations: {api-approved.kubernetes.io: "unapproved, for a test"}
spec:
  group: gateway.networking.k8s.io
  names: {kind: Gateway, plural: gateways}
  scope: Namespaced
  versions:
  - name: v1
    served: true
    storage: true
    schema: {openAPIV3Schema: {type: object, x-kubernetes-preserve-unknown-fields: true}}
`

// scopeObjects has a GLOBAL waypoint, whose pod's address is to be filled in, and a LOCAL and a GLOBAL service.
const scopeObjects = `
apiVersion: v1
kind: Service
metadata: {name: waypoint, namespace: shop, labels: {istio.io/global: "true"}}
spec: {ports: [{name: mesh, port: 15008}]}
---
apiVersion: discovery.k8s.io/v1
kind: EndpointSlice
metadata: {name: waypoint, namespace: shop, labels: {kubernetes.io/service-name: waypoint}}
addressType: IPv4
ports: [{name: mesh, port: 15008}]
endpoints: [{addresses: [%s], targetRef: {kind: Pod, name: waypoint}}]
---
apiVersion: v1
kind: Service
metadata: {name: local, namespace: shop, labels: {istio.io/use-waypoint: waypoint}}
spec: {ports: [{port: 80}]}
---
apiVersion: v1
kind: Service
metadata: {name: global, namespace: shop, labels: {istio.io/use-waypoint: waypoint, istio.io/global: "true"}}
spec: {ports: [{port: 80}]}
---
apiVersion: gateway.networking.k8s.io/v1
kind: Gateway
metadata:
  name: waypoint
  namespace: shop
  annotations: {ambient.istio.io/waypoint-inbound-binding: NONE/15088}
spec: {gatewayClassName: istio-waypoint, listeners: [{name: mesh, port: 15008, protocol: HBONE}]}
`

// scopeCluster is a cluster with a ztunnel's pod, a waypoint and a client.
type scopeCluster struct {
	*Kube
	name, token string
	pods        []ambientPod // the waypoint, then the client
}

func startScopeCluster(t *testing.T, name string, subnet byte) *scopeCluster {
	c := &scopeCluster{Kube: StartKube(t), name: name}
	c.EnsureNamespace(t, "shop")
	c.token = c.BoundToken(t, c.RunPod(t, "shop", "ztunnel", "ztunnel", name), time.Hour, audience)
	for i, pod := range []string{"waypoint", "client"} {
		addr := netip.AddrFrom4([4]byte{192, 0, 2, subnet + byte(i)})
		c.pods = append(c.pods, ambientPod{Pod: c.RunPod(t, "shop", pod, pod, name), addr: addr})
		c.patchPod(t, pod, `{"metadata": {"annotations": {"ambient.istio.io/redirection": "enabled"}}}`)
		c.patchPod(t, pod, fmt.Sprintf(`{"status": {"podIP": "%s", "podIPs": [{"ip": "%[1]s"}]}}`, addr), "status")
	}
	c.patchPod(t, "waypoint", `{"metadata": {"labels": {"gateway.networking.k8s.io/gateway-name": "waypoint"}}}`)
	c.setWaypointReady(t, "True")
	c.applyAll(t, gatewayCRD+"---"+fmt.Sprintf(scopeObjects, c.pods[0].addr))
	return c
}

func (c *scopeCluster) applyAll(t *testing.T, manifests string) {
	for text := range strings.SplitSeq(manifests, "---") {
		o := new(unstructured.Unstructured)
		check(t, yaml.Unmarshal([]byte(text), o))
		if o.GetKind() == "Gateway" {
			Eventually(t, waitTimeout, "the CRD is served", func() error {
				_, err := c.Client.Discovery().ServerResourcesForGroupVersion(o.GetAPIVersion())
				if err == nil { // discovery lists a kind before its storage is ready
					_, err = c.resource(t, o).List(t.Context(), metav1.ListOptions{})
				}
				return err
			})
		}
		check(t, c.tryApply(t, o))
	}
}

func (c *scopeCluster) patchPod(t *testing.T, name, patch string, subresource ...string) {
	_, err := c.Client.CoreV1().Pods("shop").Patch(t.Context(), name, types.MergePatchType, []byte(patch),
		metav1.PatchOptions{}, subresource...)
	check(t, err)
}

func (c *scopeCluster) setWaypointReady(t *testing.T, ready string) {
	c.patchPod(t, "waypoint", `{"status": {"conditions": [{"type": "Ready", "status": "`+ready+`"}]}}`, "status")
}

func (c *scopeCluster) config(t *testing.T) clusterYAML {
	cluster := c.Cluster(c.ServerKubeconfig(t, rbacv1.PolicyRule{
		APIGroups: []string{"", "discovery.k8s.io", "networking.istio.io", "gateway.networking.k8s.io"},
		Resources: []string{
			"services", "namespaces", "nodes", "endpointslices", "gateways", "destinationrules",
			"serviceentries", "workloadentries", "sidecars",
		},
		Verbs: []string{"get", "list", "watch"},
	}))
	cluster.Name = c.name
	cluster.NodeAgents = []string{"shop/ztunnel"}
	return cluster
}

// awaitRoute waits until `mesh route` names these clusters, or "fail", for the client in c1.
func (s *Server) awaitRoute(t *testing.T, service, want string) {
	t.Helper()
	Eventually(t, waitTimeout, service+" is routed to "+want, func() error {
		out, _, failed := Run(t, "", "mesh", "route", "-c", s.Config, "--from", "c1/shop/client", "--to",
			"shop/"+service, "-o", "json")
		var route struct {
			Hops []struct{ Cluster, Error string }
		}
		if err := json.Unmarshal([]byte(out), &route); err != nil {
			return errors.Join(failed, err)
		}
		var got []string
		for _, h := range route.Hops {
			if got = append(got, h.Cluster); h.Error != "" {
				got[len(got)-1] = "fail"
			}
		}
		if strings.Join(got, " ") != want || (failed != nil) != (want == "fail") {
			return fmt.Errorf("%s: %v", out, failed)
		}
		return nil
	})
}

func TestZtunnelScopeOnTwoClusters(t *testing.T) {
	skipShort(t)
	t.Parallel()
	c1 := startScopeCluster(t, "c1", 10)
	c2 := startScopeCluster(t, "c2", 20)
	policies := filepath.Join(t.TempDir(), "policies.yaml")
	writeFile(t, policies, `{apiVersion: security.istio.io/v1, kind: PeerAuthentication,
metadata: {name: default, namespace: shop}, spec: {mtls: {mode: STRICT}}}`, 0o600)
	s := NewServer(t, serverYAML{
		Clusters: []clusterYAML{c1.config(t), c2.config(t)}, Policy: map[string]any{"files": []string{policies}},
		Mesh: map[string]any{"clusters": []map[string]string{{"name": "c1"}, {"name": "c2"}}, "ztunnel": struct{}{}},
	})
	s.Start(t)
	s.WaitReady(t)

	t.Run("only node agents are served", func(t *testing.T) {
		ctx, cancel := context.WithTimeout(t.Context(), waitTimeout)
		defer cancel()
		ads := discovery.NewAggregatedDiscoveryServiceClient(s.Dial(t))
		request := &discovery.DeltaDiscoveryRequest{TypeUrl: addressType, InitialResourceVersions: map[string]string{}}
		for i := range 40_000 { // more than other calls may send
			request.InitialResourceVersions[fmt.Sprintf("%060d", i)] = "123456789012"
		}
		for _, row := range []struct {
			token, cluster string
			want           codes.Code
		}{
			{c1.token, "c1", codes.OK}, {c1.token, "c2", codes.Unauthenticated}, {"none", "c1", codes.Unauthenticated},
			{c1.BoundToken(t, c1.pods[1].Pod, time.Hour, audience), "c1", codes.PermissionDenied},
		} {
			stream, err := ads.DeltaAggregatedResources(metadata.AppendToOutgoingContext(ctx,
				"authorization", "Bearer "+row.token, "clusterid", row.cluster))
			check(t, err)
			stream.Send(request) // Recv returns its error
			if r, err := stream.Recv(); status.Code(err) != row.want || (err == nil && len(r.Resources) == 0) {
				t.Errorf("got %d resources and %v; want %v", len(r.GetResources()), err, row.want)
			}
		}
	})
	t.Run("mesh route", func(t *testing.T) {
		s.awaitRoute(t, "local", "c1")
		s.awaitRoute(t, "global", "c1 c2")
		c1.setWaypointReady(t, "False")
		s.awaitRoute(t, "local", "fail")
		s.awaitRoute(t, "global", "c2")
		out, _, _ := Run(t, "", "mesh", "route", "-c", s.Config, "--from", "c1/shop/client", "--to", "shop/local:80")
		if t.Log(out); !strings.Contains(out, "c2//Pod/shop/waypoint is excluded: it is in another cluster") {
			t.Error("the reason is missing")
		}
		c1.setWaypointReady(t, "True")
	})
	t.Run("real ztunnels", func(t *testing.T) { testScopeWithZtunnels(t, s, c1, c2, policies) })
}

// connectPods gives both waypoints and c1's client network namespaces. A waypoint answers with its cluster's name.
func connectPods(t *testing.T, c1, c2 *scopeCluster) *ambientPod {
	client := &c1.pods[1]
	client.netns = newNetns(t)
	c2.pods = c2.pods[:1]
	for _, c := range []*scopeCluster{c1, c2} {
		waypoint := &c.pods[0]
		waypoint.netns = newNetns(t)
		client.ip(t, fmt.Sprintf("link add %s type veth peer name %[1]s netns %s", c.name, waypoint.path()))
		for _, ends := range [][2]*ambientPod{{client, waypoint}, {waypoint, client}} {
			ends[0].ip(t, fmt.Sprintf("address add %s peer %s dev %s", ends[0].addr, ends[1].addr, c.name))
			ends[0].ip(t, "link set "+c.name+" up")
		}
		go func(l net.Listener) {
			for conn, err := l.Accept(); err == nil; conn, err = l.Accept() {
				io.WriteString(conn, c.name)
				conn.Close()
			}
		}(waypoint.listen(t, ":15088"))
	}
	return client
}

func testScopeWithZtunnels(t *testing.T, s *Server, c1, c2 *scopeCluster, policies string) {
	needZtunnel(t)
	client := connectPods(t, c1, c2)
	for _, c := range []*scopeCluster{c1, c2} {
		startZtunnel(t, s, newNetns(t), c.token, c.pods, "CA_ROOT_CA="+s.Roots, "XDS_ROOT_CA="+s.Roots,
			"XDS_ADDRESS=https://localhost:8443", "ISTIO_META_CLUSTER_ID="+c.name,
			fmt.Sprint("XDS_ON_DEMAND=", c == c2))
	}
	socks, err := proxy.SOCKS5("tcp", "127.0.0.1:15080", nil, client.netns)
	check(t, err)
	count := func(service string) map[string]int {
		o, err := c1.Client.CoreV1().Services("shop").Get(t.Context(), service, metav1.GetOptions{})
		check(t, err)
		answers := map[string]int{}
		for range 20 {
			answer := []byte("no")
			if conn, err := socks.Dial("tcp", o.Spec.ClusterIP+":80"); err == nil {
				conn.SetDeadline(time.Now().Add(20 * time.Second))
				io.ReadFull(conn, answer)
				conn.Close()
			}
			answers[string(answer)]++
		}
		return answers
	}
	await := func(service string, ok func(map[string]int) bool) {
		t.Helper()
		Eventually(t, waitTimeout, "connections to "+service+" are routed as expected", func() error {
			if got := count(service); !ok(got) {
				return fmt.Errorf("answers by cluster: %v", got)
			}
			return nil
		})
	}
	expect := func(when, service, answer string) {
		t.Helper()
		got := count(service)
		if t.Logf("%s, %s: %v", when, service, got); !maps.Equal(got, map[string]int{answer: 20}) {
			t.Errorf("want 20 times %s", answer)
		}
	}
	both := func(got map[string]int) bool { return got["c1"] > 0 && got["c2"] > 0 && got["no"] == 0 }

	await("global", both)
	expect("both waypoints up", "local", "c1")
	c1.setWaypointReady(t, "False")
	await("global", func(got map[string]int) bool { return got["c2"] == 20 })
	expect("local waypoint down", "local", "no")
	expect("local waypoint down", "global", "c2")

	s.Kill() // the ztunnels must catch up with what changes meanwhile
	c1.setWaypointReady(t, "True")
	s.Start(t)
	await("global", both)
	expect("after a restart", "local", "c1")

	writeFile(t, policies, `{apiVersion: security.istio.io/v1, kind: AuthorizationPolicy,
metadata: {name: closed, namespace: shop}, spec: {selector: {matchLabels: {app: waypoint}}, action: DENY,
rules: [{from: [{source: {principals: [cluster.local/ns/shop/sa/client]}}]}]}}`, 0o600)
	await("global", func(got map[string]int) bool { return got["no"] == 20 })
	for _, line := range s.Metric(t, "chancery_wds_nacks_total") {
		if !strings.HasSuffix(line, " 0") {
			t.Error(line)
		}
	}
}
