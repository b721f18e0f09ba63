package linkerd

import (
	"crypto/ecdsa"
	"crypto/x509"
	"crypto/x509/pkix"
	"encoding/json"
	"encoding/pem"
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/chancery-project/chancery/internal/testenv"
	"github.com/chancery-project/chancery/kube/names"
	"github.com/chancery-project/chancery/test/apiserver"
	"github.com/chancery-project/chancery/test/installation"
	"github.com/chancery-project/chancery/test/process"
	"github.com/chancery-project/chancery/trust"
	"github.com/chancery-project/chancery/trust/pki/pkitest"
)

// timeout bounds each wait. It is generous, for busy machines.
const timeout = process.Timeout

func must[T any](v T, err error) T { return pkitest.Must(v, err) }

func check(t *testing.T, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}

// chancery returns $CHANCERY_BIN, or builds the program.
func chancery(t *testing.T) string {
	process.SkipShort(t)
	return testenv.Binary(t)
}

// mesh is one Linkerd installation with its CA. Several can share an API server.
type mesh struct {
	*testing.T
	installation.Cluster
	control, app string // namespaces
	host         string // that the servers' Linkerd listeners bind
	replicas     []*replica
	proxyEnv     []string          // for every real proxy
	injected     []corev1.EnvVar   // for the proxy in every new pod
	adapt        func(*corev1.Pod) // changes every new pod; optional
}

type replica struct {
	*process.Process
	config           string // the file's name in the installation
	linkerd, metrics string
}

func newMesh(t *testing.T, api *apiserver.Server, bin, name, host string) *mesh {
	m := &mesh{T: t, control: name, app: name + "-app", host: host}
	m.Installation = installation.Installation{Dir: t.TempDir(), Binary: bin}
	m.Server = api
	for _, ns := range []string{m.control, m.app} {
		must(api.Client.CoreV1().Namespaces().Create(t.Context(),
			&corev1.Namespace{ObjectMeta: metav1.ObjectMeta{Name: ns}}, metav1.CreateOptions{}))
	}
	return m
}

// addReplica starts a server. The first one also creates the authority.
func (m *mesh) addReplica(tokenReview, moreConfig string) *replica {
	name := fmt.Sprint("server-", len(m.replicas))
	r := &replica{
		config: name + "/server.yaml", metrics: process.FreeAddr(m),
		linkerd: fmt.Sprint(m.host, ":", must(process.FreePort())),
	}
	m.Write(m.T, r.config, fmt.Sprintf(`
trustDomain: cluster.local
listen: 127.0.0.1:0
metrics: %s
state: {kubernetes: {namespace: %s, kubeconfig: %s}, sealingKey: ../state.key, replica: %s}
auditLog: audit.jsonl
issuanceLog: log
clusters: [{name: Kubernetes, issuer: %q, audiences: [chancery], kubeconfig: %[3]s, tokenReview: %[6]s}]
linkerd: {listen: %q, controlNamespace: %[2]s}
%[8]s
`, r.metrics, m.control, m.AdminKubeconfig, name, m.Issuer, tokenReview, r.linkerd, moreConfig))
	m.replicas = append(m.replicas, r)
	if len(m.replicas) == 1 {
		m.admin("authority", "init").Must()
	}
	m.start(r)
	return r
}

func (m *mesh) start(r *replica) {
	r.Process = m.Start(m.T, "server", r.config)
	r.WaitReady(m.T, r.metrics)
}

// admin returns an admin command for the newest replica.
func (m *mesh) admin(args ...string) process.Command {
	return m.Command(m.T, append(args, "-c", m.Path(m.replicas[len(m.replicas)-1].config))...)
}

func (m *mesh) name(namespace, account string) string {
	return fmt.Sprintf("%s.%s.serviceaccount.identity.%s.cluster.local", account, namespace, m.control)
}

// publishedRoots waits until Linkerd's ConfigMap has n roots, and returns them.
func (m *mesh) publishedRoots(n int) (roots string) {
	m.Helper()
	process.Eventually(m, timeout, "the roots are published", func() error {
		c, err := m.Client.CoreV1().ConfigMaps(m.control).Get(m.Context(),
			names.LinkerdConfigMap, metav1.GetOptions{})
		if err != nil {
			return err
		}
		if roots = c.Data[names.LinkerdKey]; strings.Count(roots, "BEGIN CERTIFICATE") != n {
			return fmt.Errorf("want %d in %s", n, roots)
		}
		return nil
	})
	return roots
}

// progress returns the rotation's phase, or else its outcome, and what each gate that has not passed waits for.
func (m *mesh) progress() (phase string, waiting map[string][]string) {
	var status struct {
		Rotation *struct {
			Phase string
			Gates []struct {
				Name    string
				Passed  bool
				Waiting []string
			}
		}
		Past []struct{ Outcome string }
	}
	check(m.T, json.Unmarshal([]byte(m.admin("rotate", "status", "-o", "json").MustOutput()), &status))
	if status.Rotation == nil {
		return status.Past[0].Outcome, nil
	}
	waiting = map[string][]string{}
	for _, g := range status.Rotation.Gates {
		if !g.Passed {
			waiting[g.Name] = g.Waiting
		}
	}
	return status.Rotation.Phase, waiting
}

// linkerdIssuer writes a root and an issuer like those that Linkerd's installer makes, and returns their directory.
func (m *mesh) linkerdIssuer() string {
	dir := m.TempDir()
	var parent *x509.Certificate
	var parentKey *ecdsa.PrivateKey
	for _, file := range []string{"ca.crt", "tls.crt"} {
		key := pkitest.NewKey()
		c := &x509.Certificate{
			Subject: pkix.Name{CommonName: "identity.linkerd.cluster.local"}, IsCA: true, BasicConstraintsValid: true,
			NotBefore: time.Now().Add(-time.Hour), NotAfter: time.Now().AddDate(1, 0, 0), MaxPathLenZero: parent != nil,
			KeyUsage: x509.KeyUsageCertSign | x509.KeyUsageCRLSign,
		}
		if parent == nil {
			c.Subject.CommonName, parent, parentKey = "root.linkerd.cluster.local", c, key
		}
		c = pkitest.Sign(c, parent, key.Public(), parentKey)
		check(m.T, os.WriteFile(filepath.Join(dir, file), trust.EncodeCertificates(c), 0o600))
		parent = c
		parentKey = key
	}
	block := &pem.Block{Type: "EC PRIVATE KEY", Bytes: must(x509.MarshalECPrivateKey(parentKey))}
	check(m.T, os.WriteFile(filepath.Join(dir, "tls.key"), pem.EncodeToMemory(block), 0o600))
	return dir
}
