package platforms

import (
	"encoding/base64"
	"encoding/pem"
	"fmt"
	"net/http"
	"net/http/httptest"
	"net/http/httputil"
	"net/url"
	"os"
	"path/filepath"
	"strings"
	"testing"

	authenticationv1 "k8s.io/api/authentication/v1"
	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/client-go/rest"
	clientcmdapi "k8s.io/client-go/tools/clientcmd/api"
	"sigs.k8s.io/yaml"

	"github.com/chancery-project/chancery/test/apiserver"
	"github.com/chancery-project/chancery/test/installation"
	"github.com/chancery-project/chancery/test/process"
	"github.com/chancery-project/chancery/trust/pki/pkitest"
)

const sidecarExample = "../../deploy/examples/sidecar.yaml"

// withOtherKeys returns a proxy of the API server whose key set lacks the key that signs tokens, as on EKS.
func (k *releaseCluster) withOtherKeys(t *testing.T) *apiserver.Server {
	key := pkitest.NewKey()
	point, err := key.PublicKey.Bytes()
	check(t, err)
	target, err := url.Parse(k.URL)
	check(t, err)
	proxy := httputil.NewSingleHostReverseProxy(target)
	proxy.Transport, err = rest.TransportFor(&rest.Config{TLSClientConfig: rest.TLSClientConfig{CAFile: k.CAFile}})
	check(t, err)
	mux := http.NewServeMux()
	mux.Handle("/", proxy)
	mux.HandleFunc("/openid/v1/jwks", func(w http.ResponseWriter, _ *http.Request) {
		fmt.Fprintf(w, `{"keys": [{"use": "sig", "kty": "EC", "kid": "other", "crv": "P-256", "alg": "ES256",
			"x": %q, "y": %q}]}`,
			base64.RawURLEncoding.EncodeToString(point[1:33]), base64.RawURLEncoding.EncodeToString(point[33:]))
	})
	front := httptest.NewTLSServer(mux)
	t.Cleanup(front.Close)
	ca := filepath.Join(t.TempDir(), "ca.pem")
	block := &pem.Block{Type: "CERTIFICATE", Bytes: front.Certificate().Raw}
	check(t, os.WriteFile(ca, pem.EncodeToMemory(block), 0o600))
	return &apiserver.Server{URL: front.URL, CAFile: ca}
}

// chartServer runs with a release's config and permissions.
type chartServer struct {
	installation.Cluster
	listen string
}

type config map[string]any

func configOf(t *testing.T, all objects, name, file string) (c config) {
	check(t, yaml.Unmarshal([]byte(get[corev1.ConfigMap](t, all, "ConfigMap/"+name).Data[file]), &c))
	return c
}

func (c config) cluster() map[string]any { return c["clusters"].([]any)[0].(map[string]any) }

// startServer replaces only what a local process cannot have: the pod's addresses, files and credentials.
func (k *releaseCluster) startServer(t *testing.T, api *apiserver.Server, c config) *chartServer {
	s := &chartServer{Cluster: k.Cluster, listen: process.FreeAddr(t)}
	s.Dir = installation.TempDir(t, "platform")
	token, err := k.RequestToken(t.Context(), "chancery", "chancery", authenticationv1.TokenRequestSpec{})
	check(t, err)
	check(t, api.WriteKubeconfig(s.Path("kubeconfig"), &clientcmdapi.AuthInfo{Token: token}))
	metrics := process.FreeAddr(t)
	c["listen"] = s.listen
	c["metrics"] = metrics
	c["adminListen"] = "127.0.0.1:0"
	c["state"] = config{"sqlite": "state.db"}
	c["auditLog"] = "audit.jsonl"
	c["issuanceLog"] = "log"
	c.cluster()["inCluster"] = false
	c.cluster()["kubeconfig"] = "kubeconfig"
	c.cluster()["issuer"] = k.Issuer
	s.WriteYAML(t, "server.yaml", c)
	s.InitAuthority(t)
	s.Start(t, "server", "server.yaml").WaitReady(t, metrics)
	return s
}

// awaitRoots waits until a ConfigMap has this server's roots, and returns their file.
func (s *chartServer) awaitRoots(t *testing.T, namespace, name, key string) string {
	t.Helper()
	roots := s.Read(t, "roots.pem")
	process.Eventually(t, timeout, "the roots are in "+namespace+"/"+name, func() error {
		m, err := s.Client.CoreV1().ConfigMaps(namespace).Get(t.Context(), name, metav1.GetOptions{})
		if err == nil && m.Data[key] != roots {
			err = fmt.Errorf("it has %q", m.Data)
		}
		return err
	})
	return s.Path("roots.pem")
}

// startSidecar starts the agent of the example for a new pod.
func (s *chartServer) startSidecar(t *testing.T, name string) *process.Process {
	s.WritePodToken(t, "agent/token", apiserver.NewPod(name, "default", "node"))
	c := configOf(t, readObjects(t, sidecarExample), "whoami-agent", "agent.yaml")
	c["servers"] = []string{s.listen}
	c["metrics"] = "127.0.0.1:0"
	c["tokenFile"] = "token"
	c["socket"] = "agent.sock"
	c["serverRoots"] = s.awaitRoots(t, "default", "chancery-roots", "roots.pem")
	s.WriteYAML(t, "agent/agent.yaml", c)
	return s.Start(t, "agent", "agent/agent.yaml")
}

func (s *chartServer) awaitSVID(t *testing.T, agent *process.Process) {
	t.Helper()
	agent.WaitFor(t, timeout, "serves an SVID", func() error {
		socket := s.Path("agent/agent.sock")
		if _, err := os.Stat(socket); err != nil {
			return err
		}
		out, err := s.Command(t, "svid", "fetch", "--socket", socket).Output()
		if err == nil && !strings.Contains(out, "spiffe://cluster.local/ns/default/sa/default") {
			err = fmt.Errorf("got %s", out)
		}
		return err
	})
}
