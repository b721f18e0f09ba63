package e2e

import (
	"fmt"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"google.golang.org/grpc/metadata"
	"google.golang.org/protobuf/types/known/timestamppb"
	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/chancery-project/chancery/api/chanceryv1"
	"github.com/chancery-project/chancery/test/process"
	"github.com/chancery-project/chancery/trust/pki/pkitest"
)

func TestRotationReleasesGivenUpAndRevokedNodes(t *testing.T) {
	if !process.Full() {
		t.Skip("waits for several status records; set CHANCERY_FULL=1")
	}
	t.Parallel()
	k := StartKube(t)
	ctx := t.Context()
	cluster := k.Cluster(k.AdminKubeconfig)
	cluster.NodeAgents = []string{"default/agent"}
	key := filepath.Join(SocketDir(t), "key")
	var servers []*Server
	for i := range 3 {
		s := writeServer(t, serverYAML{Clusters: []clusterYAML{cluster}, IssuanceLog: "log", State: map[string]any{
			"kubernetes": map[string]any{"namespace": "default", "kubeconfig": k.AdminKubeconfig},
			"sealingKey": key, "replica": fmt.Sprint("chancery-", i),
		}})
		if i == 0 {
			MustRun(t, "authority", "init", "-c", s.Config)
		}
		servers = append(servers, s)
		s.Roots = servers[0].Roots
		s.Start(t)
		s.WaitReady(t)
	}

	nodes := k.Client.CoreV1().Nodes()
	pods := map[string][]Pod{}
	for _, name := range []string{"deleted", "missed", "shut-down", "silent"} {
		node := &corev1.Node{ObjectMeta: metav1.ObjectMeta{Name: name}}
		node.Status.Conditions = []corev1.NodeCondition{{Type: corev1.NodeReady, Status: corev1.ConditionUnknown}}
		pkitest.Must(nodes.Create(ctx, node, metav1.CreateOptions{}))
		agent := k.RunPod(t, "default", "agent", "agent-"+name, name)
		pods[name] = []Pod{agent, k.RunPod(t, "default", "app", name, name)}
		token := k.BoundToken(t, agent, time.Hour, audience)
		for _, s := range servers {
			reportAndLeave(t, s, token, name)
		}
	}
	s := servers[0]
	direct := Ask{Token: k.BoundToken(t, pods["shut-down"][1], time.Hour, audience)}
	pkitest.Must(direct.Create(ctx, s.Dial(t)))
	setTaints := func(taints ...corev1.Taint) {
		node := pkitest.Must(nodes.Get(ctx, "shut-down", metav1.GetOptions{}))
		node.Spec.Taints = taints
		pkitest.Must(nodes.Update(ctx, node, metav1.UpdateOptions{}))
	}
	shutdown := corev1.Taint{Key: "node.cloudprovider.kubernetes.io/shutdown", Effect: corev1.TaintEffectNoSchedule}
	setTaints(shutdown)
	pkitest.Must(0, nodes.Delete(ctx, "deleted", metav1.DeleteOptions{}))
	k.DeletePod(t, pods["deleted"][0])
	k.DeletePod(t, pods["deleted"][1])
	MustRun(t, "rotate", "start", "--root", "--now", "-c", s.Config)
	s.awaitPhase(t, "distribute", "Kubernetes/missed", "Kubernetes/silent")

	// One replica sees neither this Node nor its pods go.
	pkitest.Must(0, servers[1].Stop(t, waitTimeout))
	pkitest.Must(0, nodes.Delete(ctx, "missed", metav1.DeleteOptions{}))
	k.DeletePod(t, pods["missed"][0])
	k.DeletePod(t, pods["missed"][1])
	servers[1].Start(t)
	servers[1].WaitReady(t)

	setTaints()
	s.awaitPhase(t, "distribute", "Kubernetes/silent", "sa/app")
	setTaints(shutdown)
	MustRun(t, "revoke", "--node", "silent", "-c", s.Config)
	s.awaitPhase(t, "done")
	for _, s := range servers {
		if strings.Contains(s.Log(), "level=ERROR") {
			t.Errorf("a server has logged an error:\n%s", s.Log())
		}
	}
}

// reportAndLeave tells a server that a node's agent holds an SVID for an hour, and disconnects.
func reportAndLeave(t *testing.T, s *Server, token, node string) {
	conn := s.Dial(t)
	defer conn.Close()
	ctx := metadata.AppendToOutgoingContext(t.Context(), "authorization", "Bearer "+token)
	stream := pkitest.Must(chanceryv1.NewIssuanceClient(conn).Sync(ctx))
	pkitest.Must(0, stream.Send(&chanceryv1.SyncRequest{Release: "devel", Consumers: &chanceryv1.ConsumersState{
		Agent: fmt.Appendf(nil, "%16s", node), Generation: 1, Until: timestamppb.New(time.Now().Add(time.Hour)),
	}}))
	pkitest.Must(stream.Recv())
	for err := stream.CloseSend(); err == nil; { // the server closes the stream once it has read the report
		_, err = stream.Recv()
	}
}
