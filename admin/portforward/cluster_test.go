package portforward

import (
	"bytes"
	"encoding/json"
	"fmt"
	"io"
	"net"
	"net/http"
	"net/http/httptest"
	"os/exec"
	"path/filepath"
	"strings"
	"sync"
	"testing"

	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/client-go/tools/portforward"
	"k8s.io/streaming/pkg/httpstream"
	"k8s.io/streaming/pkg/httpstream/spdy"

	"github.com/chancery-project/chancery/test/apiserver"
	"github.com/chancery-project/chancery/test/process"
	"github.com/chancery-project/chancery/trust/pki/pkitest"
)

// namespace is not the default one, so the client has to find it.
const namespace = "ca"

// chartCluster is a real API server with the chart's objects, and a kubelet that only forwards ports.
type chartCluster struct {
	*apiserver.Server
	t       *testing.T
	tools   string
	mu      sync.Mutex
	servers map[string]string // addresses, by pod
}

func must[T any](v T, err error) T { return pkitest.Must(v, err) }

func (w *chartCluster) run(stdin []byte, tool string, args ...string) []byte {
	w.t.Helper()
	cmd := exec.Command(filepath.Join(w.tools, tool), append(args, "--kubeconfig", w.AdminKubeconfig)...)
	var stderr bytes.Buffer
	cmd.Stdin = bytes.NewReader(stdin)
	cmd.Stderr = &stderr
	out, err := cmd.Output()
	if err != nil {
		w.t.Fatalf("%s %v: %v\n%s", tool, args, err, &stderr)
	}
	return out
}

func (w *chartCluster) kubectl(args string) {
	w.t.Helper()
	w.run(nil, "kubectl", strings.Fields(args)...)
}

// install applies the chart's admin template and its StatefulSet, and stands in for the controllers.
func (w *chartCluster) install(values string) {
	ctx := w.t.Context()
	core := w.Client.CoreV1()
	must(core.Namespaces().Create(ctx, &corev1.Namespace{ObjectMeta: metav1.ObjectMeta{Name: namespace}}, metav1.CreateOptions{}))
	w.account("chancery")
	w.run(w.run(nil, "helm", "template", "chancery", filepath.Join(process.Root(w.t), "deploy/helm/chancery"),
		"-n", namespace, "--kube-version", "1.34.0", "-s", "templates/admin.yaml", "-s", "templates/server.yaml",
		"--set", "image=chancery,"+values), "kubectl", "create", "--validate=false", "-f", "-")

	kubelet := httptest.NewTLSServer(http.HandlerFunc(w.forward))
	w.t.Cleanup(kubelet.Close)
	node := &corev1.Node{ObjectMeta: metav1.ObjectMeta{Name: "n1"}}
	node.Status.Addresses = []corev1.NodeAddress{{Type: corev1.NodeInternalIP, Address: "127.0.0.1"}}
	node.Status.DaemonEndpoints.KubeletEndpoint.Port = int32(kubelet.Listener.Addr().(*net.TCPAddr).Port)
	must(core.Nodes().Create(ctx, node, metav1.CreateOptions{}))

	set := must(w.Client.AppsV1().StatefulSets(namespace).Get(ctx, "chancery", metav1.GetOptions{}))
	for i := range *set.Spec.Replicas {
		p := &corev1.Pod{ObjectMeta: metav1.ObjectMeta{Name: fmt.Sprint("chancery-", i)}, Spec: *set.Spec.Template.Spec.DeepCopy()}
		p.Spec.NodeName = "n1"
		p.Spec.Volumes = append(p.Spec.Volumes, corev1.Volume{Name: "data"})
		must(core.Pods(namespace).Create(ctx, p, metav1.CreateOptions{}))
		w.setReady(p.Name, true)
	}
}

func (w *chartCluster) account(name string) {
	must(w.Client.CoreV1().ServiceAccounts(namespace).Create(w.t.Context(),
		&corev1.ServiceAccount{ObjectMeta: metav1.ObjectMeta{Name: name}}, metav1.CreateOptions{}))
}

func (w *chartCluster) setReady(name string, ready bool) {
	condition := corev1.PodCondition{Type: corev1.PodReady, Status: corev1.ConditionFalse}
	if ready {
		condition.Status = corev1.ConditionTrue
	}
	patch := must(json.Marshal(map[string]any{"status": corev1.PodStatus{
		Phase: corev1.PodRunning, Conditions: []corev1.PodCondition{condition},
	}}))
	must(w.Client.CoreV1().Pods(namespace).Patch(w.t.Context(), name, "application/merge-patch+json", patch,
		metav1.PatchOptions{}, "status"))
}

// forward serves the kubelet's /portForward/NAMESPACE/POD.
func (w *chartCluster) forward(rw http.ResponseWriter, r *http.Request) {
	if _, err := httpstream.Handshake(r, rw, []string{portforward.PortForwardProtocolV1Name}); err != nil {
		return
	}
	streams := make(chan httpstream.Stream, 2)
	conn := spdy.NewResponseUpgrader().UpgradeResponse(rw, r, func(s httpstream.Stream, replied <-chan struct{}) error {
		go func() { <-replied; streams <- s }()
		return nil
	})
	if conn == nil {
		return
	}
	defer conn.Close()
	byType := map[string]httpstream.Stream{}
	for range 2 {
		s := <-streams
		byType[s.Headers().Get(corev1.StreamType)] = s
	}
	errs := byType[corev1.StreamTypeError]
	data := byType[corev1.StreamTypeData]
	w.mu.Lock()
	address := w.servers[filepath.Base(r.URL.Path)]
	w.mu.Unlock()
	if address == "" {
		fmt.Fprint(errs, "connection refused")
	} else if server, err := net.Dial("tcp", address); err == nil {
		go func() { io.Copy(server, data); server.Close() }()
		io.Copy(data, server)
	}
	data.Close()
	errs.Close()
	<-conn.CloseChan()
}
