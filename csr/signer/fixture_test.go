//go:build !noclientset

package signer

import (
	"bytes"
	"context"
	"crypto"
	"crypto/rand"
	"crypto/x509"
	"encoding/pem"
	"errors"
	"fmt"
	"log/slog"
	"net/url"
	"os"
	"path/filepath"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/prometheus/client_golang/prometheus"
	authenticationv1 "k8s.io/api/authentication/v1"
	certificatesv1 "k8s.io/api/certificates/v1"
	corev1 "k8s.io/api/core/v1"
	rbacv1 "k8s.io/api/rbac/v1"
	apierrors "k8s.io/apimachinery/pkg/api/errors"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	utilruntime "k8s.io/apimachinery/pkg/util/runtime"
	"k8s.io/client-go/kubernetes"
	"k8s.io/client-go/rest"
	"k8s.io/client-go/tools/clientcmd"
	clientcmdapi "k8s.io/client-go/tools/clientcmd/api"
	"sigs.k8s.io/yaml"

	"github.com/chancery-project/chancery/ca"
	"github.com/chancery-project/chancery/ca/authority"
	"github.com/chancery-project/chancery/ca/catest"
	"github.com/chancery-project/chancery/csr"
	"github.com/chancery-project/chancery/csr/csrtest"
	"github.com/chancery-project/chancery/csr/podauth"
	"github.com/chancery-project/chancery/kube"
	"github.com/chancery-project/chancery/rotate/evidence"
	"github.com/chancery-project/chancery/sync/hub"
	"github.com/chancery-project/chancery/test/apiserver"
	"github.com/chancery-project/chancery/test/process"
	"github.com/chancery-project/chancery/trust"
	"github.com/chancery-project/chancery/trust/pki/pkitest"
)

const (
	podSigner   = "chancery.dev/workload"
	namedSigner = "chancery.dev/mesh"
	node        = "node-a"
	istiod      = "system:serviceaccount:istio-system:istiod"
)

var td = must(trust.ParseDomain("cluster.local"))

func must[T any](v T, err error) T { return pkitest.Must(v, err) }

func TestMain(m *testing.M) {
	utilruntime.ErrorHandlers = nil
	os.Exit(apiserver.Run(m))
}

func server(t testing.TB) *apiserver.Server {
	t.Helper()
	return apiserver.Shared(t, apiserver.Config{
		APIServer: process.Tool(t, "kube-apiserver-newest"), Etcd: process.Tool(t, "etcd-newest"),
		Args: []string{"--authorization-mode=Node", "--enable-admission-plugins=NodeRestriction"},
	})
}

// fixture is a controller with its own namespace, and exactly the permissions in deploy/kubernetes.
type fixture struct {
	*apiserver.Server
	t                      testing.TB
	namespace              string
	podSigner, namedSigner string // unique to this test
	kubeconfig             string // of this test's server account
	made                   *catest.Signer
	issuer                 atomic.Pointer[ca.Issuer] // nil if not ready
	leader                 atomic.Bool
	polls                  atomic.Int64 // calls of IsLeader
	ledger                 *evidence.Ledger
	controller             *Controller
	output                 *bytes.Buffer
}

var errNoIssuer = errors.New("opening the key of the issuer: the token is away")

// clusterRole reads a ClusterRole from a file in deploy/kubernetes.
func clusterRole(t testing.TB, file, name string) *rbacv1.ClusterRole {
	t.Helper()
	data, err := os.ReadFile(filepath.Join("../../deploy/kubernetes", file))
	if err != nil {
		t.Fatal(err)
	}
	for _, text := range strings.Split(string(data), "\n---\n") {
		role := new(rbacv1.ClusterRole)
		if err := yaml.Unmarshal([]byte(text), role); err == nil && role.Kind == "ClusterRole" && role.Name == name {
			return role
		}
	}
	t.Fatalf("%s has no ClusterRole %s", file, name)
	return nil
}

// role returns the shipped signing role, with this test's signer names.
func (w *fixture) role() *rbacv1.ClusterRole {
	role := clusterRole(w.t, "signing/rbac.yaml", "chancery-signing")
	for i := range role.Rules {
		for j, name := range role.Rules[i].ResourceNames {
			role.Rules[i].ResourceNames[j] = map[string]string{podSigner: w.podSigner, namedSigner: w.namedSigner}[name]
		}
	}
	return role
}

// account creates a service account with the given roles, and returns the path of its kubeconfig.
func account(t testing.TB, s *apiserver.Server, namespace string, roles ...*rbacv1.ClusterRole) string {
	t.Helper()
	ctx := t.Context()
	sa := must(s.Client.CoreV1().ServiceAccounts(namespace).Create(ctx, &corev1.ServiceAccount{ObjectMeta: metav1.ObjectMeta{GenerateName: "server-"}}, metav1.CreateOptions{}))
	for _, r := range roles {
		role := must(s.Client.RbacV1().ClusterRoles().Create(ctx, &rbacv1.ClusterRole{ObjectMeta: metav1.ObjectMeta{GenerateName: r.Name + "-"}, Rules: r.Rules}, metav1.CreateOptions{}))
		must(s.Client.RbacV1().ClusterRoleBindings().Create(ctx, &rbacv1.ClusterRoleBinding{
			ObjectMeta: metav1.ObjectMeta{Name: role.Name}, RoleRef: rbacv1.RoleRef{APIGroup: rbacv1.GroupName, Kind: "ClusterRole", Name: role.Name},
			Subjects: []rbacv1.Subject{{Kind: rbacv1.ServiceAccountKind, Namespace: namespace, Name: sa.Name}},
		}, metav1.CreateOptions{}))
	}
	token := must(s.RequestToken(ctx, namespace, sa.Name, authenticationv1.TokenRequestSpec{}))
	file := filepath.Join(t.TempDir(), "kubeconfig")
	if err := s.WriteKubeconfig(file, &clientcmdapi.AuthInfo{Token: token}); err != nil {
		t.Fatal(err)
	}
	return file
}

type option func(*fixture, *ControllerConfig, *SignerConfig)

// newFixture starts a controller.
func newFixture(t testing.TB, options ...option) *fixture {
	t.Helper()
	s := server(t)
	ns := must(s.Client.CoreV1().Namespaces().Create(t.Context(), &corev1.Namespace{ObjectMeta: metav1.ObjectMeta{GenerateName: "app-"}}, metav1.CreateOptions{}))
	w := &fixture{Server: s, t: t, namespace: ns.Name, output: new(bytes.Buffer)}
	w.podSigner = podSigner + "-" + ns.Name
	w.namedSigner = namedSigner + "-" + ns.Name
	w.kubeconfig = account(t, s, ns.Name, clusterRole(t, "rbac.yaml", "chancery-server"), w.role())
	w.made = catest.NewSigner(t, td)
	w.issuer.Store(w.made.NewIssuer(1))
	w.leader.Store(true)
	w.ledger = evidence.New(evidence.Config{Lifetime: w.made.Profile.DefaultTTL(), MaxLifetime: w.made.Profile.MaxTTL()})
	logger := slog.New(slog.NewTextHandler(t.Output(), nil))
	cluster := must(podauth.New(podauth.Config{
		Name: "Kubernetes", Issuer: s.Issuer, Audiences: []string{"istio-ca"}, Client: must(podauth.NewClient(w.kubeconfig)), Logger: logger, Metrics: prometheus.NewRegistry(),
	}))
	c := ControllerConfig{Cluster: must(kube.Connect(w.kubeconfig)), PodSigner: w.podSigner, NamedSigner: w.namedSigner}
	sc := SignerConfig{
		Env: Env{
			Domain: td, Authority: w, Profile: w.made.Profile, Clusters: map[string]csr.ClusterConfig{"Kubernetes": {Cluster: cluster}},
			Log: w.made.Log, Sampler: &ca.Sampler{}, Agents: hub.New(hub.Config{Ledger: w.ledger}), Revocations: new(csrtest.Distributor),
			Logger: logger, Metrics: prometheus.NewRegistry(),
		},
		Cluster: "Kubernetes", PodLifetime: 24 * time.Hour,
		Requesters: map[string]*ca.Profile{istiod: must(ca.NewProfile("requester", ca.ProfileConfig{IDPaths: []string{"/ns/" + w.namespace + "/sa/*"}}))},
	}
	for _, f := range options {
		f(w, &c, &sc)
	}
	w.controller = NewController(c, NewSigner(sc))
	ctx, cancel := context.WithCancel(context.Background())
	var running sync.WaitGroup
	running.Go(func() { _ = cluster.Run(ctx) })
	running.Go(func() { _ = w.controller.Run(ctx) })
	t.Cleanup(func() { cancel(); running.Wait() })
	return w
}

// Issuers implements Authority.
func (w *fixture) Issuers() (*authority.Pair, error) {
	if i := w.issuer.Load(); i != nil {
		return authority.SinglePair(i), nil
	}
	return nil, errNoIssuer
}

// IsLeader implements Authority.
func (w *fixture) IsLeader() bool {
	w.polls.Add(1)
	return w.leader.Load()
}

// as returns a client for a user whom the admin impersonates.
func (w *fixture) as(user string, groups ...string) *kubernetes.Clientset {
	w.t.Helper()
	cfg := must(clientcmd.BuildConfigFromFlags("", w.AdminKubeconfig))
	cfg.QPS = 1000
	cfg.Burst = 1000
	cfg.Impersonate = rest.ImpersonationConfig{UserName: user, Groups: append(groups, "system:authenticated")}
	return must(kubernetes.NewForConfig(cfg))
}

// pod creates a pod on the node, with a projected certificate volume for the signer.
func (w *fixture) pod(name string) *corev1.Pod {
	w.t.Helper()
	ctx := w.t.Context()
	if _, err := w.Client.CoreV1().Nodes().Create(ctx, &corev1.Node{ObjectMeta: metav1.ObjectMeta{Name: node}}, metav1.CreateOptions{}); err != nil && !apierrors.IsAlreadyExists(err) {
		w.t.Fatal(err)
	}
	if _, err := w.Client.CoreV1().ServiceAccounts(w.namespace).Create(ctx, &corev1.ServiceAccount{ObjectMeta: metav1.ObjectMeta{Name: "web"}}, metav1.CreateOptions{}); err != nil && !apierrors.IsAlreadyExists(err) {
		w.t.Fatal(err)
	}
	return must(w.Client.CoreV1().Pods(w.namespace).Create(ctx, &corev1.Pod{
		ObjectMeta: metav1.ObjectMeta{Name: name},
		Spec: corev1.PodSpec{
			NodeName: node, ServiceAccountName: "web", AutomountServiceAccountToken: new(bool),
			Containers: []corev1.Container{{Name: "c", Image: "i", VolumeMounts: []corev1.VolumeMount{{Name: "svid", MountPath: "/svid"}}}},
			Volumes: []corev1.Volume{{Name: "svid", VolumeSource: corev1.VolumeSource{Projected: &corev1.ProjectedVolumeSource{Sources: []corev1.VolumeProjection{{
				PodCertificate: &corev1.PodCertificateProjection{SignerName: w.podSigner, KeyType: "ECDSAP256", CredentialBundlePath: "svid.pem"},
			}}}}}},
		},
	}, metav1.CreateOptions{}))
}

func newKey() crypto.Signer { return pkitest.NewKey() }

func stub(key crypto.Signer, uris ...string) []byte {
	r := &x509.CertificateRequest{}
	for _, u := range uris {
		r.URIs = append(r.URIs, must(url.Parse(u)))
	}
	return must(x509.CreateCertificateRequest(rand.Reader, r, key))
}

// request creates a PodCertificateRequest as the kubelet of the pod's node.
func (w *fixture) request(p *corev1.Pod, request []byte, change ...func(*certificatesv1.PodCertificateRequest)) *certificatesv1.PodCertificateRequest {
	w.t.Helper()
	ctx := w.t.Context()
	n := must(w.Client.CoreV1().Nodes().Get(ctx, node, metav1.GetOptions{}))
	sa := must(w.Client.CoreV1().ServiceAccounts(w.namespace).Get(ctx, "web", metav1.GetOptions{}))
	pcr := &certificatesv1.PodCertificateRequest{
		ObjectMeta: metav1.ObjectMeta{GenerateName: "req-"},
		Spec: certificatesv1.PodCertificateRequestSpec{
			SignerName: w.podSigner, PodName: p.Name, PodUID: p.UID, ServiceAccountName: "web", ServiceAccountUID: sa.UID, NodeName: node, NodeUID: n.UID, StubPKCS10Request: request,
		},
	}
	for _, f := range change {
		f(pcr)
	}
	kubelet := w.as("system:node:"+node, "system:nodes").CertificatesV1().PodCertificateRequests(w.namespace)
	var out *certificatesv1.PodCertificateRequest
	process.Eventually(w.t, process.Timeout, "the API server admits the request", func() (err error) { // its informers may lag
		out, err = kubelet.Create(ctx, pcr, metav1.CreateOptions{})
		return err
	})
	return out
}

// get returns a request as it is now.
func (w *fixture) get(p *certificatesv1.PodCertificateRequest) *certificatesv1.PodCertificateRequest {
	w.t.Helper()
	return must(w.Client.CertificatesV1().PodCertificateRequests(p.Namespace).Get(w.t.Context(), p.Name, metav1.GetOptions{}))
}

// settled waits for a condition.
func (w *fixture) settled(p *certificatesv1.PodCertificateRequest, condition string) (out *certificatesv1.PodCertificateRequest) {
	w.t.Helper()
	process.Eventually(w.t, process.Timeout, "the request is "+condition, func() error {
		out = w.get(p)
		if len(out.Status.Conditions) == 0 {
			return errors.New("it has no condition")
		}
		return nil
	})
	if c := out.Status.Conditions[0]; c.Type != condition {
		w.t.Fatalf("%s: %s (%s)", c.Type, c.Message, c.Reason)
	}
	return out
}

// chain verifies a PEM chain against the root alone, and returns its leaf.
func (w *fixture) chain(text []byte) *x509.Certificate {
	w.t.Helper()
	certs := must(trust.ParseCertificates(text))
	bundle := must(trust.NewBundle(td, 1, []*x509.Certificate{w.made.Root}))
	if _, _, err := trust.Verify(certs, trust.Only(bundle), time.Now()); err != nil {
		w.t.Fatalf("the chain does not verify: %v", err)
	}
	return certs[0]
}

func (w *fixture) auditLines(event, word string) (n int) {
	w.t.Helper()
	for _, line := range strings.Split(string(must(os.ReadFile(w.made.AuditFile))), "\n") {
		if strings.Contains(line, fmt.Sprintf(`"event":%q`, event)) && strings.Contains(line, word) {
			n++
		}
	}
	return n
}

func pemOf(der []byte) []byte {
	return pem.EncodeToMemory(&pem.Block{Type: "CERTIFICATE REQUEST", Bytes: der})
}
