//go:build !noclientset

package agent_test

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"os"
	"os/exec"
	"strings"
	"testing"

	discoveryv3 "github.com/envoyproxy/go-control-plane/envoy/service/discovery/v3"
	secretv3 "github.com/envoyproxy/go-control-plane/envoy/service/secret/v3"
	"github.com/spiffe/go-spiffe/v2/svid/x509svid"
	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/credentials/insecure"
	"google.golang.org/grpc/status"
	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/chancery-project/chancery/api/chanceryv1"
	"github.com/chancery-project/chancery/csr"
	"github.com/chancery-project/chancery/sds"
	"github.com/chancery-project/chancery/sync/client"
	"github.com/chancery-project/chancery/test/apiserver"
	"github.com/chancery-project/chancery/test/nodetest"
	"github.com/chancery-project/chancery/test/process"
	"github.com/chancery-project/chancery/test/synchandler"
	"github.com/chancery-project/chancery/trust"
	"github.com/chancery-project/chancery/trust/pki/pkitest"
)

func TestMain(m *testing.M) { os.Exit(apiserver.Run(m)) }

// The reasons with which a node agent refuses a pod that it does not know.
const (
	reasonUnknownPod = "pod_not_on_node"
	reasonNoPodList  = "pod_list_unavailable"
)

// nodeSite adds the checks of this package's tests to a site, whose agents have no extension.
type nodeSite struct{ *nodetest.Site }

func newNodeSite(t *testing.T) *nodeSite { return &nodeSite{nodetest.New(t)} }

func must[T any](v T, err error) T { return pkitest.Must(v, err) }

func (s *nodeSite) refused(p *corev1.Pod, reason string) {
	s.Helper()
	want := codes.PermissionDenied
	if reason == reasonNoPodList {
		want = codes.Unavailable
	}
	process.Eventually(s, process.Timeout, p.Name+" is refused", func() error {
		if _, err := s.Fetch(p); status.Code(err) != want || !strings.Contains(err.Error(), reason) {
			return fmt.Errorf("got %v", err)
		}
		return nil
	})
}

// subscribe opens an SDS stream and returns the number of secrets in its first response.
func (s *nodeSite) subscribe(p *corev1.Pod, name string) (secretv3.SecretDiscoveryService_StreamSecretsClient, int) {
	s.Caller.Store(string(p.UID))
	conn := must(grpc.NewClient("unix:"+s.Dir+"/s/a.sock", grpc.WithTransportCredentials(insecure.NewCredentials())))
	s.Cleanup(func() { conn.Close() })
	stream := must(secretv3.NewSecretDiscoveryServiceClient(conn).StreamSecrets(s.Context()))
	stream.Send(&discoveryv3.DiscoveryRequest{ResourceNames: []string{name}})
	return stream, len(must(stream.Recv()).GetResources())
}

// nodeScenario is a node with an agent's pod and three others, and a pod of another node.
type nodeScenario struct {
	*nodeSite
	agent, web1, web2, db, remote *corev1.Pod

	stopAgent func()
	first     *x509svid.SVID // of web1
	token     string         // a JWT-SVID of web1
}

const nodeMode = "node: {stateDir: state}, " +
	"broker: {socket: b/broker.sock, ids: [spiffe://cluster.local/ns/default/sa/proxy]}"

// The steps share one API server and one CA, and each begins in the state that the previous one has left.
func TestNode(t *testing.T) {
	s := &nodeScenario{nodeSite: newNodeSite(t)}
	s.Write("server.yaml", fmt.Sprintf(`{trustDomain: cluster.local, listen: %q, metrics: %q, state: {sqlite: state.db},
  auditLog: audit.jsonl, issuanceLog: log, jwt: {},
  clusters: [{name: k, issuer: %q, audiences: [chancery], kubeconfig: %q, nodeAgents: [default/agent]}]}`,
		s.Listen, s.Metrics, s.API.Issuer, s.API.AdminKubeconfig))
	s.Admin("authority", "init")
	s.StartServer()
	s.agent = s.Pod("agent", "agent", "a")
	s.remote = s.Pod("remote", "web", "b")
	s.web1 = s.Pod("web-1", "web", "a")
	s.web2 = s.Pod("web-2", "web", "a")
	s.db = s.Pod("db", "db", "a")
	s.Write("token", must(s.API.PodToken(t.Context(), s.agent)))

	s.Step("the server decides which pods a caller acts for", func() { s.checkAuthorization(s.agent, s.web1, s.db, s.remote) })
	s.stopAgent = s.StartAgent(nodeMode)
	s.Step("a pod sees only its own key and files", s.checkIsolation)
	s.Step("only the CSI driver names other pods", func() { s.checkVolumes(s.agent, s.web1, s.db) })
	s.Step("a pod gets only its own JWT-SVIDs", func() { s.token = s.checkJWT(s.web1, s.web2, s.db) })
	var checkBrokerEvidence func()
	s.Step("a broker gets the SVIDs of its node's pods", func() { checkBrokerEvidence = s.checkBroker(s.agent, s.web1, s.remote) })
	s.Step("a deleted pod is evicted and disconnected", s.checkEviction)
	s.Step("the cache serves while the server is down, except for a revoked SVID", s.checkCache)
	s.Step("a corrupt cache is ignored", s.checkCorruptCache)
	s.Step("a rotation names the pod that it waits for", func() {
		s.Admin("rotate", "start", "--root")
		process.Eventually(s, process.Timeout, "the gate names the pod", func() error {
			if out := s.Admin("rotate", "status"); !strings.Contains(out, "pod default/web-1") {
				return errors.New(out)
			}
			return nil
		})
		checkBrokerEvidence()
	})
	s.Step("the cache also works in sidecar mode", s.checkSidecarCache)
}

func (s *nodeScenario) checkIsolation() {
	s.first = s.SVID(s.web1)
	s.checkWhy(s.web1, s.db, s.first)
	if trust.SameKey(s.first.PrivateKey.Public(), s.SVID(s.web2).PrivateKey.Public()) {
		s.Error("two pods share a key")
	}
	s.SVID(s.db)
	s.refused(s.remote, reasonUnknownPod)
	s.Write("files/default/web/ca.pem", string(must(os.ReadFile(s.Dir+"/roots.pem"))))
	files := sds.PrefixFileRoot + s.Dir + "/files/default/"
	for _, name := range []string{s.first.ID.String(), files + "web/ca.pem", files + "db/../web/ca.pem"} {
		_, owner := s.subscribe(s.web1, name)
		if _, other := s.subscribe(s.db, name); owner != 1 || other != 0 {
			s.Errorf("%s: its owner got %d secrets, another pod %d", name, owner, other)
		}
	}
}

func (s *nodeScenario) checkEviction() {
	stream, _ := s.subscribe(s.web2, sds.NameDefault)
	if err := s.API.Client.CoreV1().Pods("default").Delete(s.Context(), s.web2.Name, *metav1.NewDeleteOptions(0)); err != nil {
		s.Fatal(err)
	}
	if _, err := stream.Recv(); err == nil {
		s.Error("the stream stayed open")
	}
	s.refused(s.web2, reasonUnknownPod)
}

func (s *nodeScenario) checkCache() {
	s.Admin("revoke", nodetest.IDOf(s.db).String())
	s.Server.Kill()
	s.refused(s.Pod("new", "web", "a"), reasonNoPodList) // not denied: only the server could place this pod
	s.stopAgent()
	if cache := must(os.ReadFile(s.Dir + "/state/agent.bundle.cache")); bytes.Contains(cache, []byte(s.web1.UID)) {
		s.Error("the cache is not encrypted")
	}
	s.stopAgent = s.StartAgent(nodeMode)
	if !s.SVID(s.web1).Certificates[0].Equal(s.first.Certificates[0]) {
		s.Error("the restarted agent serves another certificate")
	}
	s.validJWT(s.web1, s.token, s.web1)
	s.Caller.Store(string(s.db.UID))
	conn := must(grpc.NewClient("unix:"+s.Dir+"/s/a.sock", grpc.WithTransportCredentials(insecure.NewCredentials())))
	defer conn.Close()
	request := &discoveryv3.DiscoveryRequest{ResourceNames: []string{sds.NameDefault}}
	if _, err := secretv3.NewSecretDiscoveryServiceClient(conn).FetchSecrets(s.Context(), request); status.Code(err) != codes.Unavailable {
		s.Errorf("fetching the revoked SVID: %v", err)
	}
}

func (s *nodeScenario) checkCorruptCache() {
	s.stopAgent()
	s.Write("state/agent.bundle.cache", "corrupt")
	s.stopAgent = s.StartAgent(nodeMode)
	s.refused(s.web1, reasonNoPodList)
	s.StartServer()
	s.SVID(s.web1)
}

func (s *nodeScenario) checkSidecarCache() {
	s.stopAgent()
	sidecarMode := fmt.Sprintf("identity: %q", nodetest.IDOf(s.agent))
	s.stopAgent = s.StartAgent(sidecarMode)
	s.SVID(s.agent)
	process.Eventually(s, process.Timeout, "the cache exists", func() error {
		_, err := os.Stat(s.Dir + "/s/a.sock.bundle.cache")
		return err
	})
	s.stopAgent()
	s.Server.Kill()
	s.StartAgent(sidecarMode)
	s.SVID(s.agent)
}

// checkAuthorization checks that the server, not the agent, decides which pods a caller may act for.
func (s *nodeSite) checkAuthorization(agent, web, db, remote *corev1.Pod) {
	as := func(p *corev1.Pod) *client.Client {
		return client.New(client.Config{
			Servers: []string{s.Listen}, Domain: nodetest.IDOf(p).Domain(), Roots: client.RootsFile(s.Dir + "/roots.pem"),
			Token: func(ctx context.Context) (string, error) { return s.API.PodToken(ctx, p) },
		})
	}
	key := pkitest.NewKey()
	for _, c := range []struct {
		caller, identity, pod *corev1.Pod
		reason                string
	}{
		{agent, remote, remote, csr.ReasonNotOnNode},
		{agent, web, db, csr.ReasonNotOnNode},
		{db, web, web, csr.ReasonNotNodeAgent},
	} {
		_, _, err := as(c.caller).IssueMember(s.Context(), client.MemberRequest{ID: nodetest.IDOf(c.identity), PodUID: string(c.pod.UID), Key: key})
		if r, ok := errors.AsType[*client.Refused](err); !ok || r.Reason != c.reason {
			s.Errorf("%s for %s: got %v, want %s", c.caller.Name, c.pod.Name, err, c.reason)
		}
	}

	var done context.CancelFunc
	follow := func(caller *corev1.Pod, pods func(*chanceryv1.NodePods)) {
		var ctx context.Context
		ctx, done = context.WithCancel(s.Context())
		as(caller).Sync(ctx, podsWatch{pods: pods})
	}
	follow(db, func(list *chanceryv1.NodePods) {
		if len(list.GetPods()) > 0 || !strings.Contains(list.GetError(), "nodeAgents") {
			s.Errorf("an ordinary pod got %v", list)
		}
		done()
	})
}

// checkWhy checks that a node agent reports a consumer for its own pod only. Only served has fetched an SVID.
func (s *nodeSite) checkWhy(served, idle *corev1.Pod, svid *x509svid.SVID) {
	serial := fmt.Sprintf("%x", svid.Certificates[0].SerialNumber.Bytes())
	for _, p := range []*corev1.Pod{served, idle} {
		out, _ := exec.Command(s.Binary, "why", "default/"+p.Name, "-c", s.Dir+"/server.yaml").CombinedOutput()
		text := string(out)
		if !strings.Contains(text, "node agent default/agent is connected") ||
			strings.Contains(text, "the workload (pod default/"+served.Name) != (p == served) ||
			strings.Contains(text, serial) != (p == served) {
			s.Errorf("why %s:\n%s", p.Name, out)
		}
	}
}

// podsWatch is a client.NodeHandler that passes on the lists of pods.
type podsWatch struct {
	synchandler.Idle
	pods func(*chanceryv1.NodePods)
}

func (h podsWatch) SetPods(_ context.Context, list *chanceryv1.NodePods) { h.pods(list) }
func (podsWatch) SetTrustError(error)                                    {}
func (podsWatch) Disconnected()                                          {}
func (podsWatch) Reconnect() <-chan struct{}                             { return nil }
