// Package serverpod lets `kubectl chancery` reach a server that runs outside the cluster.
package serverpod

import (
	"io"
	"net"
	"net/http"
	"net/http/httptest"
	"testing"

	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/client-go/tools/portforward"
	"k8s.io/streaming/pkg/httpstream"
	"k8s.io/streaming/pkg/httpstream/spdy"

	"github.com/chancery-project/chancery/test/apiserver"
)

// Create publishes the roots, and creates a pod in the namespace default whose admin port leads to an address.
func Create(t testing.TB, api *apiserver.Server, name, roots, admin string) {
	ctx := t.Context()
	core := api.Client.CoreV1()
	_, err := core.ConfigMaps("default").Create(ctx, &corev1.ConfigMap{
		ObjectMeta: metav1.ObjectMeta{Name: "chancery-roots"},
		Data:       map[string]string{"roots.pem": roots},
	}, metav1.CreateOptions{})
	check(t, err)
	kubelet := httptest.NewTLSServer(forwardTo(admin))
	t.Cleanup(kubelet.Close)
	node := &corev1.Node{ObjectMeta: metav1.ObjectMeta{Name: "node-1"}}
	node.Status.Addresses = []corev1.NodeAddress{{Type: corev1.NodeInternalIP, Address: "127.0.0.1"}}
	node.Status.DaemonEndpoints.KubeletEndpoint.Port = int32(kubelet.Listener.Addr().(*net.TCPAddr).Port)
	_, err = core.Nodes().Create(ctx, node, metav1.CreateOptions{})
	check(t, err)
	pod := apiserver.NewPod(name, "server", node.Name)
	pod.Spec.Containers[0].Ports = []corev1.ContainerPort{{Name: "admin", ContainerPort: 8445}}
	pod, err = api.CreatePod(ctx, pod)
	check(t, err)
	pod.Status.Phase = corev1.PodRunning
	_, err = core.Pods("default").UpdateStatus(ctx, pod, metav1.UpdateOptions{})
	check(t, err)
}

// forwardTo stands in for a kubelet, and forwards every port to one address.
func forwardTo(address string) http.HandlerFunc {
	return func(w http.ResponseWriter, r *http.Request) {
		if _, err := httpstream.Handshake(r, w, []string{portforward.PortForwardProtocolV1Name}); err != nil {
			return
		}
		upgrader := spdy.NewResponseUpgrader()
		conn := upgrader.UpgradeResponse(w, r, func(s httpstream.Stream, replied <-chan struct{}) error {
			if s.Headers().Get(corev1.StreamType) != corev1.StreamTypeData {
				return nil
			}
			server, err := net.Dial("tcp", address)
			if err == nil {
				go func() { io.Copy(server, s); server.Close() }()
				go func() { <-replied; io.Copy(s, server); s.Close() }()
			}
			return err
		})
		if conn != nil {
			<-conn.CloseChan()
		}
	}
}

func check(t testing.TB, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}
