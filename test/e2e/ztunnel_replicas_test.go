package e2e

import (
	"context"
	"fmt"
	"io"
	"net"
	"net/netip"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	discovery "github.com/envoyproxy/go-control-plane/envoy/service/discovery/v3"
	"google.golang.org/grpc/metadata"
	"google.golang.org/protobuf/proto"

	"github.com/chancery-project/chancery/api/istioworkload"
	"github.com/chancery-project/chancery/test/process"
)

// ambientReplicas is a cluster with two nodes, each with a pod and a ztunnel that has its own replica of the server.
type ambientReplicas struct {
	*scopeCluster
	servers  []*Server
	tokens   []string // of the ztunnels
	policies string   // a file
}

func startAmbientReplicas(t *testing.T, replicas int) *ambientReplicas {
	r := &ambientReplicas{
		scopeCluster: &scopeCluster{Kube: StartKube(t), name: "c1"},
		policies:     filepath.Join(t.TempDir(), "policies.yaml"),
	}
	r.EnsureNamespace(t, "shop")
	for i, name := range []string{"client", "server"} {
		node := fmt.Sprint("node-", i)
		addr := netip.AddrFrom4([4]byte{192, 0, 2, byte(i + 1)})
		r.tokens = append(r.tokens, r.BoundToken(t, r.RunPod(t, "shop", "ztunnel", node, node), time.Hour, audience))
		r.pods = append(r.pods, ambientPod{Pod: r.RunPod(t, "shop", name, name, node), addr: addr})
		r.patchPod(t, name, `{"metadata": {"annotations": {"ambient.istio.io/redirection": "enabled"}}}`)
		r.patchPod(t, name, fmt.Sprintf(`{"status": {"podIP": "%s", "podIPs": [{"ip": "%[1]s"}]}}`, addr), "status")
	}
	r.setPolicy(t, "false", "ALLOW")
	key := filepath.Join(SocketDir(t), "key")
	cluster := r.config(t)
	for i := range replicas {
		s := writeServer(t, serverYAML{
			State: map[string]any{
				"kubernetes": map[string]any{"namespace": "default", "kubeconfig": r.AdminKubeconfig},
				"sealingKey": key, "replica": fmt.Sprint("chancery-", i),
			},
			Clusters: []clusterYAML{cluster}, Policy: map[string]any{"files": []string{r.policies}},
			Mesh:    map[string]any{"clusters": []map[string]string{{"name": "c1"}}, "ztunnel": struct{}{}},
			Profile: map[string]string{"defaultTTL": "40s", "maxTTL": "40s"},
		})
		r.servers = append(r.servers, s)
		if i == 0 {
			MustRun(t, "authority", "init", "-c", s.Config)
		}
		s.Roots = r.servers[0].Roots
		s.Start(t)
		s.WaitReady(t)
	}
	return r
}

// setPolicy writes the only policy, which matches the client's connections to the server.
func (r *ambientReplicas) setPolicy(t *testing.T, dryRun, action string) {
	writeFile(t, r.policies, fmt.Sprintf(`{apiVersion: security.istio.io/v1, kind: AuthorizationPolicy,
metadata: {name: client, namespace: shop, annotations: {istio.io/dry-run: %q}},
spec: {selector: {matchLabels: {app: server}}, action: %s,
rules: [{from: [{source: {principals: [cluster.local/ns/shop/sa/client]}}]}]}}`, dryRun, action), 0o600)
}

// startZtunnels connects the pods through real ztunnels, and returns the server's side.
func (r *ambientReplicas) startZtunnels(t *testing.T, env ...string) *ambient {
	a := &ambient{workloads: &workloads{pods: r.pods}}
	a.pods[0].netns = newNetns(t)
	a.pods[1].netns = newNetns(t)
	a.pods[0].ip(t, "link add eth0 type veth peer name eth0 netns "+a.pods[1].path())
	for i, p := range a.pods {
		p.ip(t, "address add "+p.addr.String()+"/24 dev eth0")
		p.ip(t, "link set eth0 up")
		s := r.servers[i%len(r.servers)]
		a.ztunnel = startZtunnel(t, s, newNetns(t), r.tokens[i], a.pods[i:i+1], append(env, "CA_ROOT_CA="+s.Roots,
			"XDS_ROOT_CA="+s.Roots, "XDS_ADDRESS=https://localhost:8443", "ISTIO_META_CLUSTER_ID=c1")...)
	}
	go func(l net.Listener) {
		for c, err := l.Accept(); err == nil; c, err = l.Accept() {
			go func() { io.Copy(c, c); c.Close() }()
		}
	}(a.pods[1].listen(t, ":8080"))
	a.ztunnel.WaitFor(t, waitTimeout, "carries a request", a.request)
	return a
}

// domainAt returns the trust domain that a replica sends to ztunnels.
func (r *ambientReplicas) domainAt(t *testing.T, s *Server) string {
	ctx, cancel := context.WithTimeout(t.Context(), waitTimeout)
	defer cancel()
	stream, err := discovery.NewAggregatedDiscoveryServiceClient(s.Dial(t)).DeltaAggregatedResources(
		metadata.AppendToOutgoingContext(ctx, "authorization", "Bearer "+r.tokens[0], "clusterid", "c1"))
	check(t, err)
	stream.Send(&discovery.DeltaDiscoveryRequest{TypeUrl: addressType}) // Recv returns its error
	response, err := stream.Recv()
	check(t, err)
	for _, resource := range response.Resources {
		address := new(istioworkload.Address)
		if check(t, proto.Unmarshal(resource.Resource.Value, address)); address.GetWorkload().GetName() == "client" {
			return address.GetWorkload().GetTrustDomain()
		}
	}
	return ""
}

func (r *ambientReplicas) awaitDomain(t *testing.T, want string) {
	t.Helper()
	for i, s := range r.servers {
		Eventually(t, waitTimeout, fmt.Sprint("replica ", i, " sends ", want), func() error {
			if got := r.domainAt(t, s); got != want {
				return fmt.Errorf("it sends %q", got)
			}
			return nil
		})
	}
}

// Where ZTUNNEL_BIN is set, traffic passes between the ztunnels of the two replicas.
func TestZtunnelMigrationOnTwoReplicas(t *testing.T) {
	if !process.Full() {
		t.Skip("needs CHANCERY_FULL=1")
	}
	t.Parallel()
	r := startAmbientReplicas(t, 2)
	first := r.servers[0]
	second := r.servers[1]
	traffic := func() (stop func()) { return func() {} }
	if os.Getenv("ZTUNNEL_BIN") != "" {
		needZtunnel(t)
		a := r.startZtunnels(t)
		traffic = func() (stop func()) {
			began := time.Now()
			for range 5 { // the first may precede a switch
				a.ztunnel.WaitFor(t, waitTimeout, "carries a request", a.request)
				time.Sleep(100 * time.Millisecond)
			}
			t.Logf("5 requests, 100 ms apart, took %v", time.Since(began))
			return a.traffic(t)
		}
	}

	stop := traffic()
	startEmptyMigration(t, first)
	first.awaitPhase(t, "issue")
	second.Kill()
	second.Start(t)
	second.WaitReady(t)
	r.awaitDomain(t, trustDomain)
	stop()

	MustRun(t, "trust", "migrate", "issue", "--share", "100", "-c", first.Config)
	r.awaitDomain(t, "mesh.example")
	defer traffic()()
	first.awaitPhase(t, "done")
	r.awaitDomain(t, "mesh.example")
}

// startEmptyMigration starts a migration with a share of 0. The server refuses until it has read the status records of
// the replicas that have just started.
func startEmptyMigration(t *testing.T, s *Server) {
	Eventually(t, waitTimeout, "the migration starts", func() error {
		_, _, err := Run(t, "", "trust", "migrate", "start", "--to", "mesh.example", "--share", "0", "-c", s.Config)
		return err
	})
}

func TestZtunnelFollowsARollback(t *testing.T) {
	needZtunnel(t)
	t.Parallel()
	r := startAmbientReplicas(t, 2)
	a := r.startZtunnels(t)
	s := r.servers[0]
	MustRun(t, "trust", "migrate", "start", "--to", "mesh.example", "-c", s.Config)
	s.awaitPhase(t, "reissue")
	r.awaitDomain(t, "mesh.example")
	a.ztunnel.WaitFor(t, waitTimeout, "carries a request", a.request)
	MustRun(t, "trust", "migrate", "rollback", "-c", s.Config)
	r.awaitDomain(t, trustDomain)
	s.awaitPhase(t, "rolled back")
	a.ztunnel.WaitFor(t, waitTimeout, "carries a request", a.request)
}

func TestZtunnelLogsDryRuns(t *testing.T) {
	needZtunnel(t)
	t.Parallel()
	r := startAmbientReplicas(t, 1)
	a := r.startZtunnels(t, "ISTIO_META_ISTIO_VERSION=1.31.0", "AUTHZ_POLICY_INFO_LOGGING=true")
	r.setPolicy(t, "true", "DENY")
	a.ztunnel.WaitFor(t, waitTimeout, "logs the dry run", func() error {
		if check(t, a.request()); !strings.Contains(a.ztunnel.Log(), "dry-run: deny policy match") {
			return fmt.Errorf("it does not")
		}
		return nil
	})
	check(t, a.request())
	r.setPolicy(t, "false", "DENY")
	a.ztunnel.WaitFor(t, waitTimeout, "enforces the policy", func() error {
		if a.request() == nil {
			return fmt.Errorf("it does not")
		}
		return nil
	})
}
