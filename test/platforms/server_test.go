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
	"github.com/chancery-project/chancery/test/bench/parts"
	"github.com/chancery-project/chancery/test/process"
	"github.com/chancery-project/chancery/trust/pki/pkitest"
)

const sidecarExample = "../../deploy/examples/sidecar.yaml"

// withOtherKeys returns a proxy of the API server whose key set lacks the key that signs tokens, as on EKS.
func (w *world) withOtherKeys(t *testing.T) *apiserver.Server {
	key := pkitest.NewKey()
	point, err := key.PublicKey.Bytes()
	check(t, err)
	target, err := url.Parse(w.URL)
	check(t, err)
	proxy := httputil.NewSingleHostReverseProxy(target)
	proxy.Transport, err = rest.TransportFor(&rest.Config{TLSClientConfig: rest.TLSClientConfig{CAFile: w.CAFile}})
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
	*world
	dir, listen string
}

type config map[string]any

func configOf(t *testing.T, all objects, name, file string) (c config) {
	check(t, yaml.Unmarshal([]byte(get[corev1.ConfigMap](t, all, "ConfigMap/"+name).Data[file]), &c))
	return c
}

func (c config) cluster() map[string]any { return c["clusters"].([]any)[0].(map[string]any) }

func (c config) write(t *testing.T, path string) string {
	data, err := yaml.Marshal(c)
	check(t, err)
	check(t, os.WriteFile(path, data, 0o600))
	return path
}

// startServer replaces only what a local process cannot have: the pod's addresses, files and credentials.
func (w *world) startServer(t *testing.T, api *apiserver.Server, c config) *chartServer {
	dir, err := os.MkdirTemp("", "platform") // short enough for sockets
	check(t, err)
	t.Cleanup(func() { os.RemoveAll(dir) })
	s := &chartServer{world: w, dir: dir, listen: process.FreeAddr(t)}
	token, err := w.RequestToken(t.Context(), "chancery", "chancery", authenticationv1.TokenRequestSpec{})
	check(t, err)
	check(t, api.WriteKubeconfig(filepath.Join(dir, "kubeconfig"), &clientcmdapi.AuthInfo{Token: token}))
	metrics := process.FreeAddr(t)
	c["listen"] = s.listen
	c["metrics"] = metrics
	c["adminListen"] = "127.0.0.1:0"
	c["state"] = config{"sqlite": "state.db"}
	c["auditLog"] = "audit.jsonl"
	c["issuanceLog"] = "log"
	c.cluster()["inCluster"] = false
	c.cluster()["kubeconfig"] = "kubeconfig"
	c.cluster()["issuer"] = w.Issuer
	path := c.write(t, filepath.Join(dir, "server.yaml"))
	check(t, parts.MakeAuthority(t.Context(), w.binary, path))
	process.StartChancery(t, w.binary, "server", path).WaitHTTP(t, timeout, "http://"+metrics+"/readyz")
	return s
}

// awaitRoots waits until a ConfigMap has this server's roots, and returns their file.
func (s *chartServer) awaitRoots(t *testing.T, namespace, name, key string) string {
	t.Helper()
	path := filepath.Join(s.dir, "roots.pem")
	roots, err := os.ReadFile(path)
	check(t, err)
	process.Eventually(t, timeout, "the roots are in "+namespace+"/"+name, func() error {
		m, err := s.Client.CoreV1().ConfigMaps(namespace).Get(t.Context(), name, metav1.GetOptions{})
		if err == nil && m.Data[key] != string(roots) {
			err = fmt.Errorf("it has %q", m.Data)
		}
		return err
	})
	return path
}

// startSidecar starts the agent of the example for a new pod.
func (s *chartServer) startSidecar(t *testing.T, name string) *process.Process {
	pod, err := s.CreatePod(t.Context(), apiserver.NewPod(name, "default", "node"))
	check(t, err)
	token, err := s.PodToken(t.Context(), pod)
	check(t, err)
	dir := filepath.Join(s.dir, "agent")
	check(t, os.Mkdir(dir, 0o700))
	check(t, os.WriteFile(filepath.Join(dir, "token"), []byte(token), 0o600))
	c := configOf(t, readObjects(t, sidecarExample), "whoami-agent", "agent.yaml")
	c["servers"] = []string{s.listen}
	c["metrics"] = "127.0.0.1:0"
	c["tokenFile"] = "token"
	c["socket"] = "agent.sock"
	c["serverRoots"] = s.awaitRoots(t, "default", "chancery-roots", "roots.pem")
	return process.StartChancery(t, s.binary, "agent", c.write(t, filepath.Join(dir, "agent.yaml")))
}

func (s *chartServer) awaitSVID(t *testing.T, agent *process.Process) {
	t.Helper()
	agent.WaitFor(t, timeout, "serves an SVID", func() error {
		socket := filepath.Join(s.dir, "agent/agent.sock")
		if _, err := os.Stat(socket); err != nil {
			return err
		}
		out, err := run(s.binary, "svid", "fetch", "--socket", socket)
		if err == nil && !strings.Contains(out, "spiffe://cluster.local/ns/default/sa/default") {
			err = fmt.Errorf("got %s", out)
		}
		return err
	})
}
