//go:build !noclientset

package meshagent

import (
	"crypto/tls"
	"crypto/x509"
	"errors"
	"fmt"
	"net"
	"os"
	"strings"
	"sync/atomic"
	"testing"

	"github.com/spiffe/go-spiffe/v2/workloadapi"
	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/types"

	"github.com/chancery-project/chancery/test/apiserver"
	"github.com/chancery-project/chancery/test/process"
)

func TestNodeAgentProbesAnAnnotatedPod(t *testing.T) {
	s := newNodeSite(t)
	s.Write("server.yaml", fmt.Sprintf(`{trustDomain: cluster.local, listen: %q, metrics: %q, state: {sqlite: state.db},
  auditLog: audit.jsonl, issuanceLog: log,
  clusters: [{name: k, issuer: %q, audiences: [chancery], kubeconfig: %q, nodeAgents: [default/agent]}]}`,
		s.Listen, s.Metrics, s.API.Issuer, s.API.AdminKubeconfig))
	s.Admin("authority", "init")
	s.StartServer()
	s.Write("token", must(s.API.PodToken(t.Context(), s.Pod("agent", "agent", "a"))))
	s.StartAgent("node: {stateDir: state}")

	const podIP = "127.0.0.7"
	l := must(net.Listen("tcp", podIP+":0"))
	defer l.Close()
	_, port, _ := net.SplitHostPort(l.Addr().String())
	annotated := func(name, probe string) *corev1.Pod {
		p := apiserver.NewPod(name, name, "a")
		p.Annotations = map[string]string{"chancery.dev/probe": probe, "chancery.dev/keys-in-memory": "true"}
		p = must(s.API.CreatePod(t.Context(), p))
		p.Status.Phase = corev1.PodRunning
		p.Status.PodIP = podIP
		p.Status.PodIPs = []corev1.PodIP{{IP: podIP}}
		return must(s.API.Client.CoreV1().Pods(p.Namespace).UpdateStatus(t.Context(), p, metav1.UpdateOptions{}))
	}
	web := annotated("web", port)
	var config atomic.Pointer[tls.Config]
	reload := func() {
		svid := s.SVID(web)
		roots := x509.NewCertPool()
		roots.AppendCertsFromPEM(must(os.ReadFile(s.Dir + "/roots.pem")))
		own := tls.Certificate{PrivateKey: svid.PrivateKey}
		for _, c := range svid.Certificates {
			own.Certificate = append(own.Certificate, c.Raw)
		}
		config.Store(&tls.Config{
			ClientAuth: tls.RequireAndVerifyClientCert, ClientCAs: roots,
			Certificates: []tls.Certificate{own},
		})
	}
	reload()
	go func() {
		for conn, err := l.Accept(); err == nil; conn, err = l.Accept() {
			go func() {
				defer conn.Close()
				tls.Server(conn, config.Load()).Write([]byte("hello"))
			}()
		}
	}()
	s.Says("rotate plan --root", "1 tested, ")
	s.Says("trust migrate plan --to new.example", "0 tested, ", "its clients' new IDs")

	t.Log("a probe dials only its own pod")
	other := annotated("other", "192.0.2.1:443")
	s.Says("status", "program.failing", "192.0.2.1 is not the pod's address")
	if err := s.API.Client.CoreV1().Pods("default").Delete(t.Context(), other.Name, *metav1.NewDeleteOptions(0)); err != nil {
		t.Fatal(err)
	}

	t.Log("behind a sidecar, whatever answers the first handshake is not the program")
	label := func(labels string) {
		must(s.API.Client.CoreV1().Pods("default").Patch(t.Context(), web.Name, types.MergePatchType,
			[]byte(`{"metadata": {"labels": `+labels+`}}`), metav1.PatchOptions{}))
	}
	label(`{"chancery.dev/capture": "node"}`)
	s.SVID(web)
	s.Says("rotate plan --root", "0 tested, ", "through the pod's proxy")
	label(`{"chancery.dev/direct-probes": "` + port + `"}`)

	t.Log("the listener holds the rotation until it has the new root, although its process has been sent that")
	s.Caller.Store(string(web.UID))
	source := must(workloadapi.NewX509Source(t.Context(),
		workloadapi.WithClientOptions(workloadapi.WithAddr("unix://"+s.Dir+"/s/a.sock"))))
	defer source.Close()
	s.Admin("rotate", "start", "--root", "--now")
	refuses := `refuses the new chain: TLS alert "unknown certificate authority"`
	s.Says("rotate status", "now   distribute", "listener "+l.Addr().String(), "needs action: "+refuses, "finish time is unknown")
	s.Says("why default/web", "waits for listener", refuses)
	reload()
	s.Says("rotate status", "now   reissue", "still serves a certificate of the old issuer")
	process.Eventually(t, process.Timeout, "the rotation finishes", func() error {
		reload()
		if out := s.Admin("rotate", "status"); !strings.Contains(out, "`chancery rotate rollback` returns to root") {
			return errors.New(out)
		}
		return nil
	})
}
