//go:build !noclientset

package meshagent

import (
	"context"
	"fmt"
	"maps"
	"net/http"
	"os"
	"slices"
	"strings"
	"testing"
	"time"

	discoveryv3 "github.com/envoyproxy/go-control-plane/envoy/service/discovery/v3"
	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/credentials/insecure"
	"google.golang.org/grpc/status"
	corev1 "k8s.io/api/core/v1"

	"github.com/chancery-project/chancery/agent"
	"github.com/chancery-project/chancery/api/chanceryv1"
	"github.com/chancery-project/chancery/mesh/ads"
	"github.com/chancery-project/chancery/mesh/meshsync/meshclient"
	"github.com/chancery-project/chancery/policy"
	"github.com/chancery-project/chancery/sync/client"
	"github.com/chancery-project/chancery/test/apiserver"
	"github.com/chancery-project/chancery/test/nodetest"
	"github.com/chancery-project/chancery/test/process"
	"github.com/chancery-project/chancery/test/synchandler"
)

const nodeServices = `{apiVersion: v1, kind: Service, metadata: {name: db, namespace: default},
  spec: {clusterIP: 240.0.0.1, ports: [{port: 5432}]}}`

func TestMain(m *testing.M) { os.Exit(apiserver.Run(m)) }

// newNodeSite returns a site whose agents have the mesh.
func newNodeSite(t *testing.T) *nodetest.Site {
	s := nodetest.New(t)
	s.Extensions = []agent.Extension{Extension}
	return s
}

func TestNode(t *testing.T) {
	s := newNodeSite(t)
	s.Write("policies/none.txt", "")
	s.Write("services.yaml", nodeServices)
	s.Write("server.yaml", fmt.Sprintf(`{trustDomain: cluster.local, listen: %q, metrics: %q, state: {sqlite: state.db},
  auditLog: audit.jsonl, policy: {files: [policies]}, mesh: {files: [services.yaml]},
  clusters: [{name: k, issuer: %q, audiences: [chancery], kubeconfig: %q, nodeAgents: [default/agent]}]}`,
		s.Listen, s.Metrics, s.API.Issuer, s.API.AdminKubeconfig))
	s.Admin("authority", "init")
	s.StartServer()
	own := s.Pod("agent", "agent", "a")
	remote := s.Pod("remote", "web", "b")
	web := s.Pod("web-1", "web", "a")
	s.Write("token", must(s.API.PodToken(t.Context(), own)))
	s.Step("the server decides which policies an agent gets", func() { checkClaimedPolicies(s, own, web, remote) })
	s.StartAgent("node: {stateDir: state}")
	s.SVID(web)
	s.Step("only the node's pods get ADS", func() { checkADS(s, web, remote) })
}

// checkADS checks that a node agent serves ADS to its own pods only.
func checkADS(s *nodetest.Site, local, remote *corev1.Pod) {
	clusters := func(p *corev1.Pod) ([]*discoveryv3.Resource, error) {
		s.Caller.Store(string(p.UID))
		conn := must(grpc.NewClient("unix:"+s.Dir+"/s/a.sock",
			grpc.WithTransportCredentials(insecure.NewCredentials())))
		defer conn.Close()
		ctx, cancel := context.WithTimeout(s.Context(), time.Minute)
		defer cancel()
		stream := must(discoveryv3.NewAggregatedDiscoveryServiceClient(conn).DeltaAggregatedResources(ctx))
		proxy := ads.Proxy{Outbound: []ads.Outbound{must(ads.ParseOutbound("7000=default/db:5432"))}}
		stream.Send(&discoveryv3.DeltaDiscoveryRequest{Node: must(proxy.Node()), TypeUrl: ads.ClusterType})
		r, err := stream.Recv()
		return r.GetResources(), err
	}
	got, err := clusters(local)
	if !slices.ContainsFunc(got, func(r *discoveryv3.Resource) bool { return r.Name == "default/db:5432" }) {
		s.Errorf("a pod got %d clusters, without the service's: %v", len(got), err)
	}
	if _, err := clusters(remote); status.Code(err) != codes.PermissionDenied {
		s.Errorf("a pod of another node: %v", err)
	}
}

// claimedPolicies requests the policies of workloads as a dishonest agent would describe them.
type claimedPolicies struct {
	asked []*chanceryv1.PolicyWorkload
	take  func(*chanceryv1.PolicySet)
}

func (c *claimedPolicies) Leave() {}

func (c *claimedPolicies) Older() bool { return false }

func (c *claimedPolicies) Subscriptions() ([]*chanceryv1.PolicyWorkload, <-chan struct{}) {
	return c.asked, nil
}

func (c *claimedPolicies) Take(sets []*chanceryv1.PolicySet) {
	for _, set := range sets {
		c.take(set)
	}
}
func (c *claimedPolicies) ForgetRevisions() {}

// checkClaimedPolicies checks that the server, not the agent, decides which pods' policies an agent gets, and with which
// labels.
func checkClaimedPolicies(s *nodetest.Site, own, web, remote *corev1.Pod) {
	ctx, done := context.WithCancel(s.Context())
	defer done()
	claimed := new(claimedPolicies)
	claimed.take = func(set *chanceryv1.PolicySet) {
		w := must(policy.DecodeSet(set.GetSet())).Workload
		if set.GetKey() != web.Name || w.Namespace != web.Namespace || !maps.Equal(w.Labels, web.Labels) {
			s.Errorf("got the policies of %s as %+v", set.GetKey(), w)
		}
		if metrics := string(must(process.HTTPGet(http.DefaultClient, "http://"+s.Metrics+"/metrics"))); !strings.Contains(metrics, "chancery_policy_workloads 1\n") {
			s.Error("the server must follow exactly one workload")
		}
		done()
	}
	c := client.New(client.Config{
		Servers: []string{s.Listen}, Domain: nodetest.IDOf(own).Domain(), Roots: client.RootsFile(s.Dir + "/roots.pem"),
		Token:      func(ctx context.Context) (string, error) { return s.API.PodToken(ctx, own) },
		Extensions: []client.Resource{meshclient.PolicyResource(claimed)},
	})
	c.Sync(ctx, podsWatch{listed: func() {
		claimed.asked = nil
		for _, p := range []*corev1.Pod{remote, web} {
			claimed.asked = append(claimed.asked, &chanceryv1.PolicyWorkload{
				Key: p.Name, PodUid: string(p.UID), Namespace: "other", Labels: map[string]string{"app": "other"},
			})
		}
	}})
}

// podsWatch is a client.NodeHandler that tells of each list of pods.
type podsWatch struct {
	synchandler.Idle
	listed func()
}

func (h podsWatch) SetPods(context.Context, *chanceryv1.NodePods) { h.listed() }
func (podsWatch) SetTrustError(error)                             {}
func (podsWatch) Disconnected()                                   {}
func (podsWatch) Reconnect() <-chan struct{}                      { return nil }
