package compat

import (
	"fmt"
	"io"
	"net"
	"net/http"
	"net/http/httptest"

	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/client-go/tools/portforward"
	"k8s.io/streaming/pkg/httpstream"
	"k8s.io/streaming/pkg/httpstream/spdy"

	"github.com/chancery-project/chancery/test/apiserver"
	"github.com/chancery-project/chancery/test/process"
)

// session covers the cached session of `kubectl chancery`, and its request in the cluster.
func (u upgrade) session() {
	old, now := u.old, u.now
	api, admin := apiserver.Start(u, ""), process.FreeAddr(u)
	old.wrapper = []string{"env", "XDG_CACHE_HOME=" + old.path("cache")}
	now.wrapper = old.wrapper
	old.configureServer("server", sqlite, fmt.Sprintf(`kubernetesAdmins: {}, adminListen: %q,
  clusters: [{name: k, issuer: %q, audiences: [chancery], kubeconfig: %q}]`, admin, api.Issuer, api.AdminKubeconfig))
	old.run("authority init" + c)
	old.createServerPod(api, admin)
	whoami := "whoami --admin kubernetes://default/server?kubeconfig=" + api.AdminKubeconfig
	server := old.startServer()
	old.await(whoami, "admin")
	old.stop(server)
	sessions := func() (names []string) {
		all, err := api.Client.CertificatesV1().CertificateSigningRequests().List(u.Context(), metav1.ListOptions{})
		check(u.T, err)
		for _, request := range all.Items {
			names = append(names, request.Name)
		}
		return names
	}
	before := sessions()
	u.handOver("cache/chancery/sessions/*.json")

	// A command that cannot use the cache, or whose session is refused, creates another request.
	server = now.startServer()
	now.await(whoami, "admin")
	now.equal("the sessions", fmt.Sprint(sessions()), fmt.Sprint(before))
	now.stop(server)
}

// createServerPod publishes the roots, and creates the pod default/server whose admin port leads to an address.
func (s site) createServerPod(api *apiserver.Server, admin string) {
	ctx, core := s.Context(), api.Client.CoreV1()
	_, err := core.ConfigMaps("default").Create(ctx, &corev1.ConfigMap{
		ObjectMeta: metav1.ObjectMeta{Name: "chancery-roots"},
		Data:       map[string]string{"roots.pem": s.read("roots.pem")},
	}, metav1.CreateOptions{})
	check(s.T, err)
	kubelet := httptest.NewTLSServer(forwardTo(admin))
	s.Cleanup(kubelet.Close)
	node := &corev1.Node{ObjectMeta: metav1.ObjectMeta{Name: "node-1"}}
	node.Status.Addresses = []corev1.NodeAddress{{Type: corev1.NodeInternalIP, Address: "127.0.0.1"}}
	node.Status.DaemonEndpoints.KubeletEndpoint.Port = int32(kubelet.Listener.Addr().(*net.TCPAddr).Port)
	_, err = core.Nodes().Create(ctx, node, metav1.CreateOptions{})
	check(s.T, err)
	pod := apiserver.NewPod("server", "server", node.Name)
	pod.Spec.Containers[0].Ports = []corev1.ContainerPort{{Name: "admin", ContainerPort: 8445}}
	pod, err = api.CreatePod(ctx, pod)
	check(s.T, err)
	pod.Status.Phase = corev1.PodRunning
	_, err = core.Pods("default").UpdateStatus(ctx, pod, metav1.UpdateOptions{})
	check(s.T, err)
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
