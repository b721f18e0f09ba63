//go:build !noclientset

package agent

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"log/slog"
	"maps"
	"net/http"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	discoveryv3 "github.com/envoyproxy/go-control-plane/envoy/service/discovery/v3"
	secretv3 "github.com/envoyproxy/go-control-plane/envoy/service/secret/v3"
	"github.com/spiffe/go-spiffe/v2/svid/x509svid"
	"github.com/spiffe/go-spiffe/v2/workloadapi"
	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/credentials/insecure"
	"google.golang.org/grpc/status"
	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/chancery-project/chancery/api/chanceryv1"
	"github.com/chancery-project/chancery/csr"
	"github.com/chancery-project/chancery/policy"
	"github.com/chancery-project/chancery/sds"
	"github.com/chancery-project/chancery/sds/socket"
	"github.com/chancery-project/chancery/sync/client"
	"github.com/chancery-project/chancery/test/apiserver"
	"github.com/chancery-project/chancery/test/bench/parts"
	"github.com/chancery-project/chancery/test/process"
	"github.com/chancery-project/chancery/test/synchandler"
	"github.com/chancery-project/chancery/trust"
	"github.com/chancery-project/chancery/trust/pki/pkitest"
)

func TestMain(m *testing.M) { os.Exit(apiserver.Run(m)) }

// nodeSite is a real API server and a real server, with agents in this process. Only the step from a process to its pod
// is replaced; test/cluster covers that.
type nodeSite struct {
	*testing.T
	api                          *apiserver.Server
	dir, binary, listen, metrics string
	server                       *process.Process
	caller                       atomic.Value // the pod UID of the next connection
	processes                    sync.Map     // the pod UIDs of other processes than the test, by PID
}

func newNodeSite(t *testing.T) *nodeSite {
	return &nodeSite{
		T: t, api: apiserver.Start(t, ""), binary: must(parts.Binary(t.Context(), t.TempDir())), dir: t.TempDir(),
		listen: process.FreeAddr(t), metrics: process.FreeAddr(t),
	}
}

func (s *nodeSite) write(name, text string) {
	path := filepath.Join(s.dir, name)
	if err := errors.Join(os.MkdirAll(filepath.Dir(path), 0o700), os.WriteFile(path, []byte(text), 0o600)); err != nil {
		s.Fatal(err)
	}
}

func (s *nodeSite) pod(name, account, node string) *corev1.Pod {
	return must(s.api.CreatePod(s.Context(), apiserver.NewPod(name, account, node)))
}

func (s *nodeSite) admin(args ...string) string {
	s.Helper()
	out, err := exec.Command(s.binary, append(args, "-c", s.dir+"/server.yaml")...).CombinedOutput()
	if err != nil {
		s.Fatalf("%v: %v\n%s", args, err, out)
	}
	return string(out)
}

func (s *nodeSite) startServer() {
	s.server = process.StartChancery(s, s.binary, "server", s.dir+"/server.yaml")
	s.server.WaitHTTP(s, process.Timeout, "http://"+s.metrics+"/readyz")
}

func (s *nodeSite) startAgent(mode string) (stop func()) {
	settings := must(parseConfig(fmt.Appendf(nil, `{server: %q, serverRoots: roots.pem, trustDomain: cluster.local,
  tokenFile: token, socket: s/a.sock, metrics: "127.0.0.1:0", files: [files], cache: {keyFile: cache.key}, %s}`,
		s.listen, mode), s.dir+"/agent.yaml"))
	settings.podUID = func(p socket.Peer) (string, error) {
		if uid, known := s.processes.Load(int(p.PID)); known {
			return uid.(string), nil
		}
		return s.caller.Load().(string), nil
	}
	ctx, cancel := context.WithCancel(s.Context())
	var wg sync.WaitGroup
	wg.Go(func() {
		if err := Serve(ctx, settings, slog.New(slog.NewTextHandler(s.Output(), nil))); err != nil {
			s.Error(err)
		}
	})
	s.Cleanup(wg.Wait)
	return func() { cancel(); wg.Wait() }
}

func (s *nodeSite) fetch(p *corev1.Pod) (*x509svid.SVID, error) {
	s.caller.Store(string(p.UID))
	ctx, cancel := context.WithTimeout(s.Context(), 30*time.Second)
	defer cancel()
	return workloadapi.FetchX509SVID(ctx, workloadapi.WithAddr("unix://"+s.dir+"/s/a.sock"))
}

func (s *nodeSite) svid(p *corev1.Pod) (svid *x509svid.SVID) {
	s.Helper()
	process.Eventually(s, process.Timeout, p.Name+" has an SVID", func() (err error) {
		svid, err = s.fetch(p)
		return err
	})
	if svid.ID.String() != idOfPod(p).String() {
		s.Fatalf("pod %s got %s", p.Name, svid.ID)
	}
	return svid
}

func (s *nodeSite) refused(p *corev1.Pod, reason string) {
	s.Helper()
	want := codes.PermissionDenied
	if reason == reasonNoPodList {
		want = codes.Unavailable
	}
	process.Eventually(s, process.Timeout, p.Name+" is refused", func() error {
		if _, err := s.fetch(p); status.Code(err) != want || !strings.Contains(err.Error(), reason) {
			return fmt.Errorf("got %v", err)
		}
		return nil
	})
}

// subscribe opens an SDS stream and returns the number of secrets in its first response.
func (s *nodeSite) subscribe(p *corev1.Pod, name string) (secretv3.SecretDiscoveryService_StreamSecretsClient, int) {
	s.caller.Store(string(p.UID))
	conn := must(grpc.NewClient("unix:"+s.dir+"/s/a.sock", grpc.WithTransportCredentials(insecure.NewCredentials())))
	s.Cleanup(func() { conn.Close() })
	stream := must(secretv3.NewSecretDiscoveryServiceClient(conn).StreamSecrets(s.Context()))
	stream.Send(&discoveryv3.DiscoveryRequest{ResourceNames: []string{name}})
	return stream, len(must(stream.Recv()).GetResources())
}

func idOfPod(p *corev1.Pod) trust.ID {
	return must(trust.ParseID("spiffe://cluster.local/ns/default/sa/" + p.Spec.ServiceAccountName))
}

func TestNode(t *testing.T) {
	s := newNodeSite(t)
	s.write("policies/none.txt", "")
	s.write("services.yaml", nodeServices)
	s.write("server.yaml", fmt.Sprintf(`{trustDomain: cluster.local, listen: %q, metrics: %q, state: {sqlite: state.db},
  auditLog: audit.jsonl, issuanceLog: log, jwt: {}, policy: {files: [policies]}, mesh: {files: [services.yaml]},
  clusters: [{name: k, issuer: %q, audiences: [chancery], kubeconfig: %q, nodeAgents: [default/agent]}]}`,
		s.listen, s.metrics, s.api.Issuer, s.api.AdminKubeconfig))
	s.admin("authority", "init")
	s.startServer()
	agent := s.pod("agent", "agent", "a")
	remote := s.pod("remote", "web", "b")
	web1 := s.pod("web-1", "web", "a")
	web2 := s.pod("web-2", "web", "a")
	db := s.pod("db", "db", "a")
	s.write("token", must(s.api.PodToken(t.Context(), agent)))
	s.checkAuthorization(agent, web1, db, remote)
	const nodeMode = "node: {stateDir: state}, " +
		"broker: {socket: b/broker.sock, ids: [spiffe://cluster.local/ns/default/sa/proxy]}"
	stop := s.startAgent(nodeMode)

	t.Log("a pod sees only its own key and files")
	first := s.svid(web1)
	s.checkWhy(web1, db, first)
	if trust.SameKey(first.PrivateKey.Public(), s.svid(web2).PrivateKey.Public()) {
		t.Error("two pods share a key")
	}
	s.svid(db)
	s.refused(remote, reasonUnknownPod)
	s.write("files/default/web/ca.pem", string(must(os.ReadFile(s.dir+"/roots.pem"))))
	files := sds.PrefixFileRoot + s.dir + "/files/default/"
	for _, name := range []string{first.ID.String(), files + "web/ca.pem", files + "db/../web/ca.pem"} {
		_, owner := s.subscribe(web1, name)
		if _, other := s.subscribe(db, name); owner != 1 || other != 0 {
			t.Errorf("%s: its owner got %d secrets, another pod %d", name, owner, other)
		}
	}

	s.checkVolumes(agent, web1, db)
	s.checkADS(web1, remote)
	token := s.checkJWT(web1, web2, db)

	checkBrokerEvidence := s.checkBroker(agent, web1, remote)

	t.Log("a deleted pod is evicted and disconnected")
	stream, _ := s.subscribe(web2, sds.NameDefault)
	if err := s.api.Client.CoreV1().Pods("default").Delete(t.Context(), web2.Name, *metav1.NewDeleteOptions(0)); err != nil {
		t.Fatal(err)
	}
	if _, err := stream.Recv(); err == nil {
		t.Error("the stream stayed open")
	}
	s.refused(web2, reasonUnknownPod)

	t.Log("the cache serves while the server is down, except for a revoked SVID")
	s.admin("revoke", idOfPod(db).String())
	s.server.Kill()
	s.refused(s.pod("new", "web", "a"), reasonNoPodList) // not denied: only the server could place this pod
	stop()
	if cache := must(os.ReadFile(s.dir + "/state/agent.bundle.cache")); bytes.Contains(cache, []byte(web1.UID)) {
		t.Error("the cache is not encrypted")
	}
	stop = s.startAgent(nodeMode)
	if !s.svid(web1).Certificates[0].Equal(first.Certificates[0]) {
		t.Error("the restarted agent serves another certificate")
	}
	s.validJWT(web1, token, web1)
	s.caller.Store(string(db.UID))
	conn := must(grpc.NewClient("unix:"+s.dir+"/s/a.sock", grpc.WithTransportCredentials(insecure.NewCredentials())))
	defer conn.Close()
	request := &discoveryv3.DiscoveryRequest{ResourceNames: []string{sds.NameDefault}}
	if _, err := secretv3.NewSecretDiscoveryServiceClient(conn).FetchSecrets(t.Context(), request); status.Code(err) != codes.Unavailable {
		t.Errorf("fetching the revoked SVID: %v", err)
	}

	t.Log("a corrupt cache is ignored")
	stop()
	s.write("state/agent.bundle.cache", "corrupt")
	stop = s.startAgent(nodeMode)
	s.refused(web1, reasonNoPodList)
	s.startServer()
	s.svid(web1)

	t.Log("a rotation names the pod that it waits for")
	s.admin("rotate", "start", "--root")
	process.Eventually(t, process.Timeout, "the gate names the pod", func() error {
		if out := s.admin("rotate", "status"); !strings.Contains(out, "pod default/web-1") {
			return errors.New(out)
		}
		return nil
	})
	checkBrokerEvidence()
	stop()

	t.Log("the cache also works in sidecar mode")
	sidecarMode := fmt.Sprintf("identity: %q", idOfPod(agent))
	stop = s.startAgent(sidecarMode)
	s.svid(agent)
	process.Eventually(t, process.Timeout, "the cache exists", func() error {
		_, err := os.Stat(s.dir + "/s/a.sock.bundle.cache")
		return err
	})
	stop()
	s.server.Kill()
	s.startAgent(sidecarMode)
	s.svid(agent)
}

// claimedPolicies requests the policies of workloads as a dishonest agent would describe them.
type claimedPolicies struct {
	asked []*chanceryv1.PolicyWorkload
	take  func(*chanceryv1.PolicySet)
}

func (c *claimedPolicies) Leave()      {}
func (c *claimedPolicies) Older() bool { return false }
func (c *claimedPolicies) Subscriptions() ([]*chanceryv1.PolicyWorkload, <-chan struct{}) {
	return c.asked, nil
}
func (c *claimedPolicies) Take(sets []*chanceryv1.PolicySet) {
	for _, set := range sets {
		c.take(set)
	}
}

// checkAuthorization checks that the server, not the agent, decides which pods a caller may act for.
func (s *nodeSite) checkAuthorization(agent, web, db, remote *corev1.Pod) {
	claimed := new(claimedPolicies)
	as := func(p *corev1.Pod) *client.Client {
		return client.New(client.Config{
			Servers: []string{s.listen}, Domain: idOfPod(p).Domain(), Roots: client.RootsFile(s.dir + "/roots.pem"), Policies: claimed,
			Token: func(ctx context.Context) (string, error) { return s.api.PodToken(ctx, p) },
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
		_, _, err := as(c.caller).IssueMember(s.Context(), client.MemberRequest{ID: idOfPod(c.identity), PodUID: string(c.pod.UID), Key: key})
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
	claimed.take = func(set *chanceryv1.PolicySet) {
		w := must(policy.DecodeSet(set.GetSet())).Workload
		if set.GetKey() != web.Name || w.Namespace != web.Namespace || !maps.Equal(w.Labels, web.Labels) {
			s.Errorf("got the policies of %s as %+v", set.GetKey(), w)
		}
		if metrics := string(must(process.HTTPGet(http.DefaultClient, "http://"+s.metrics+"/metrics"))); !strings.Contains(metrics, "chancery_policy_workloads 1\n") {
			s.Error("the server must follow exactly one workload")
		}
		done()
	}
	follow(agent, func(*chanceryv1.NodePods) {
		claimed.asked = nil
		for _, p := range []*corev1.Pod{remote, web} {
			claimed.asked = append(claimed.asked, &chanceryv1.PolicyWorkload{
				Key: p.Name, PodUid: string(p.UID), Namespace: "other", Labels: map[string]string{"app": "other"},
			})
		}
	})
}

// checkWhy checks that a node agent reports a consumer for its own pod only. Only served has fetched an SVID.
func (s *nodeSite) checkWhy(served, idle *corev1.Pod, svid *x509svid.SVID) {
	serial := fmt.Sprintf("%x", svid.Certificates[0].SerialNumber.Bytes())
	for _, p := range []*corev1.Pod{served, idle} {
		out, _ := exec.Command(s.binary, "why", "default/"+p.Name, "-c", s.dir+"/server.yaml").CombinedOutput()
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
