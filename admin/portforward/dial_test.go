package portforward

import (
	"context"
	"crypto/ecdsa"
	"crypto/elliptic"
	"crypto/rand"
	"crypto/tls"
	"crypto/x509"
	"crypto/x509/pkix"
	"encoding/pem"
	"errors"
	"fmt"
	"log/slog"
	"net/url"
	"os"
	"path/filepath"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/prometheus/client_golang/prometheus"
	"google.golang.org/grpc/metadata"
	authenticationv1 "k8s.io/api/authentication/v1"
	certificatesv1 "k8s.io/api/certificates/v1"
	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	clientcmdapi "k8s.io/client-go/tools/clientcmd/api"

	"github.com/chancery-project/chancery/admin/access"
	"github.com/chancery-project/chancery/admin/client"
	"github.com/chancery-project/chancery/admin/kubeauth"
	"github.com/chancery-project/chancery/api/chanceryv1"
	"github.com/chancery-project/chancery/api/roles"
	"github.com/chancery-project/chancery/ca/audit"
	"github.com/chancery-project/chancery/kube"
	"github.com/chancery-project/chancery/test/apiserver"
	"github.com/chancery-project/chancery/test/process"
	"github.com/chancery-project/chancery/trust"
	"github.com/chancery-project/chancery/trust/pki/pkitest"
)

func TestAddress(t *testing.T) {
	for text, want := range map[string]Address{
		"kubernetes://":            {},
		"kubernetes://ca":          {Namespace: "ca"},
		"kubernetes:///chancery-1": {Pod: "chancery-1"},
		"kubernetes://ca/chancery-1?context=a%3Ab%26&kubeconfig=/c/d": {"ca", "chancery-1", "/c/d", "a:b&"},
	} {
		if got, err := Parse(text); err != nil || got != want || got.String() != text {
			t.Errorf("%s: got %+v, %v", text, got, err)
		}
	}
	for _, text := range []string{"tls://a", "kubernetes://A", "kubernetes://a/b/c", "kubernetes://a/..", "kubernetes://?x=1"} {
		if _, err := Parse(text); err == nil {
			t.Errorf("%s is accepted", text)
		}
	}
}

// issue returns a root if parent is nil.
func issue(parent *tls.Certificate, subject pkix.Name, id string) *tls.Certificate {
	key := must(ecdsa.GenerateKey(elliptic.P256(), rand.Reader))
	template := &x509.Certificate{
		Subject: subject, NotBefore: time.Now().Add(-time.Hour), NotAfter: time.Now().Add(time.Hour),
		BasicConstraintsValid: true, KeyUsage: x509.KeyUsageDigitalSignature,
	}
	if id != "" {
		template.URIs = []*url.URL{must(url.Parse(id))}
	}
	if parent == nil {
		template.IsCA = true
		template.KeyUsage = x509.KeyUsageCertSign
		parent = &tls.Certificate{Leaf: template, PrivateKey: key}
	}
	der := must(x509.CreateCertificate(rand.Reader, template, parent.Leaf, key.Public(), parent.PrivateKey))
	return &tls.Certificate{Certificate: [][]byte{der}, Leaf: must(x509.ParseCertificate(der)), PrivateKey: key}
}

var serverID = trust.SystemID(must(trust.ParseDomain("example.org")), "server").String()

// fixture adds servers and users to a chartCluster.
type fixture struct {
	*chartCluster
	auth     *kubeauth.Authenticator
	guard    *access.Guard
	ahead    atomic.Int64 // of the servers' clock
	clientCA *tls.Certificate
	root     *tls.Certificate
	stop     map[string]func()
}

func start(t *testing.T) *fixture {
	f := &fixture{clientCA: issue(nil, pkix.Name{CommonName: "clients"}, ""), stop: map[string]func(){}}
	dir := t.TempDir()
	t.Setenv("HOME", dir)
	t.Setenv("XDG_CACHE_HOME", dir)
	t.Setenv("KUBECONFIG", filepath.Join(dir, "none"))
	t.Setenv("KUBERNETES_SERVICE_HOST", "")
	caFile := filepath.Join(dir, "clients.pem")
	must(0, os.WriteFile(caFile, trust.EncodeCertificates(f.clientCA.Leaf), 0o600))
	f.chartCluster = &chartCluster{t: t, tools: filepath.Join(process.Tool(t, "kubernetes"), "bin"), servers: map[string]string{}}
	f.Server = must(apiserver.Launch(apiserver.Config{
		Dir: dir, APIServer: process.Tool(t, "kube-apiserver"), Etcd: process.Tool(t, "etcd"),
		Args: []string{"--client-ca-file=" + caFile},
	}))
	t.Cleanup(f.Stop)
	t.Cleanup(clients.Clear)
	f.install("admin.admins.users={alice,system:serviceaccount:ca:robot},admin.viewers.groups={oncall}")
	f.auth = kubeauth.New(must(kube.Connect(f.kubeconfig(&clientcmdapi.AuthInfo{Token: f.token("chancery")}))))
	f.auth.Now = func() time.Time { return time.Now().Add(time.Duration(f.ahead.Load())) }
	log := must(audit.Open(filepath.Join(dir, "audit.jsonl")))
	t.Cleanup(func() { log.Close() })
	f.guard = access.NewGuard(access.GuardConfig{
		Authenticators: []access.Authenticator{f.auth}, Log: log, Logger: slog.Default(), Metrics: prometheus.NewRegistry(),
	})
	f.rotate()
	return f
}

// rotate publishes a new root alone, and restarts the servers under it.
func (f *fixture) rotate() {
	f.root = issue(nil, pkix.Name{CommonName: "root"}, "")
	f.publish(f.root.Leaf)
	for i := range 3 {
		f.serve(fmt.Sprint("chancery-", i), issue(f.root, pkix.Name{CommonName: "server"}, serverID))
	}
}

func (f *fixture) publish(roots ...*x509.Certificate) {
	maps := f.Client.CoreV1().ConfigMaps(namespace)
	_ = maps.Delete(f.t.Context(), defaultRoots, metav1.DeleteOptions{})
	must(maps.Create(f.t.Context(), &corev1.ConfigMap{
		ObjectMeta: metav1.ObjectMeta{Name: defaultRoots},
		Data:       map[string]string{"roots.pem": string(trust.EncodeCertificates(roots...))},
	}, metav1.CreateOptions{}))
}

func (f *fixture) token(account string) string {
	return must(f.RequestToken(f.t.Context(), namespace, account, authenticationv1.TokenRequestSpec{}))
}

func (f *fixture) kubeconfig(user *clientcmdapi.AuthInfo) string {
	path := filepath.Join(f.t.TempDir(), "kubeconfig")
	must(0, f.WriteKubeconfig(path, user))
	return path
}

// as returns an address with a client certificate. Each is new to this process, like that of a new command.
func (f *fixture) as(name string, groups ...string) string {
	c := issue(f.clientCA, pkix.Name{CommonName: name, Organization: groups}, "")
	return Address{Kubeconfig: f.kubeconfig(&clientcmdapi.AuthInfo{
		ClientCertificateData: trust.EncodeCertificates(c.Leaf), ClientKeyData: must(trust.EncodeKey(c.PrivateKey.(*ecdsa.PrivateKey))),
	})}.String()
}

func (f *fixture) sessions() []certificatesv1.CertificateSigningRequest {
	return must(f.Client.CertificatesV1().CertificateSigningRequests().List(f.t.Context(), metav1.ListOptions{})).Items
}

// recheck moves the servers' clock past what they have cached.
func (f *fixture) recheck() { f.ahead.Add(int64(11 * time.Second)) }

// call makes a call that needs the viewer role, and one that needs the admin role. It returns the pod and the caller.
func call(ctx context.Context, conn *client.Conn) string {
	client := chanceryv1.NewAdminClient(conn)
	status, err := client.GetStatus(ctx, &chanceryv1.GetStatusRequest{})
	if err != nil {
		return err.Error()
	}
	_, err = client.ForgetReplica(ctx, &chanceryv1.ForgetReplicaRequest{})
	return fmt.Sprint(conn.Name, " ", status.GetTrustDomain(), " ", err)
}

func (f *fixture) expect(address string, parts ...string) {
	f.t.Helper()
	process.Eventually(f.t, process.Timeout, "the answer is as expected", func() error { // RBAC learns by a watch
		conn, err := client.Dial(f.t.Context(), address)
		got := fmt.Sprint(err)
		if err == nil {
			defer conn.Close()
			got = call(f.t.Context(), conn)
		}
		for _, part := range parts {
			if !strings.Contains(got, part) {
				return fmt.Errorf("got %q, want %q", got, part)
			}
		}
		return nil
	})
}

// TestWithAPIServer runs its steps in order, because an API server takes seconds to start.
func TestWithAPIServer(t *testing.T) {
	f := start(t)
	for _, step := range []struct {
		name string
		run  func(*testing.T, *fixture)
	}{
		{"credentials", testCredentials}, {"roles", testRoles}, {"sessions", testSessions}, {"pods", testPods},
		{"refusals", testRefusals}, {"limit and outage", testLimitAndOutage},
	} {
		t.Log(step.name)
		step.run(t, f)
	}
}

func testCredentials(t *testing.T, f *fixture) {
	f.expect(f.as("alice"), "chancery-0 kubernetes:alice <nil>")
	f.account("robot")
	const robot = "kubernetes:system:serviceaccount:ca:robot <nil>"
	f.expect(Address{Kubeconfig: f.kubeconfig(&clientcmdapi.AuthInfo{Token: f.token("robot")})}.String(), robot)
	const version = "client.authentication.k8s.io/v1"
	f.expect(Address{Kubeconfig: f.kubeconfig(&clientcmdapi.AuthInfo{Exec: &clientcmdapi.ExecConfig{
		APIVersion: version, InteractiveMode: clientcmdapi.NeverExecInteractiveMode, Command: "printenv", Args: []string{"OUT"},
		Env: []clientcmdapi.ExecEnvVar{{Name: "OUT", Value: fmt.Sprintf(
			`{"apiVersion": %q, "kind": "ExecCredential", "status": {"token": %q}}`, version, f.token("robot"))}},
	}})}.String(), robot)
	if n := len(f.sessions()); n != 2 {
		t.Errorf("two users have %d sessions", n)
	}
	f.expect(Scheme, "no Kubernetes cluster is configured")
	t.Setenv("KUBECONFIG", f.AdminKubeconfig)
	f.expect(Scheme, "kubernetes:admin <nil>")
	f.expect(Scheme+"?context=other", `context "other" does not exist`)
	f.expect(Scheme+"default", "has no StatefulSet chancery")
	f.expect(Address{Kubeconfig: f.kubeconfig(&clientcmdapi.AuthInfo{Token: "wrong"})}.String(), "log in again")
}

func testRoles(t *testing.T, f *fixture) {
	f.expect(f.as("bob", "oncall"), "kubernetes:bob", "PermissionDenied", "administer", "chancery-admin")
	f.expect(f.as("bob", "oncall", "system:masters"), "kubernetes:bob <nil>") // the cached session lacks the group
	f.expect(f.as("carol"), `User "carol" cannot get resource "statefulsets"`, "chancery-viewer")

	// A namespace's admin can bind the role there, which grants nothing.
	f.kubectl("create clusterrole requests --verb create --resource certificatesigningrequests")
	f.kubectl("create clusterrolebinding requests --clusterrole requests --user carol")
	f.kubectl("-n ca create role reader --verb get --resource pods,statefulsets,configmaps")
	f.kubectl("-n ca create rolebinding reader --role reader --user carol")
	carol := strings.Replace(f.as("carol"), Scheme, Scheme+namespace, 1)
	f.expect(carol, `cannot get resource "pods/portforward"`, "chancery-viewer")
	if _, err := client.Dial(t.Context(), carol); errors.Is(err, client.ErrUnreachable) {
		t.Errorf("a missing permission counts as an outage: %v", err)
	}
	f.kubectl("-n ca create rolebinding carol --clusterrole chancery-admin --user carol")
	f.expect(carol, "PermissionDenied", "chancery-viewer")

	f.kubectl("create clusterrolebinding carol --clusterrole chancery-admin --user carol")
	f.expect(carol, "kubernetes:carol <nil>")
	f.kubectl("delete clusterrolebinding carol")
	f.recheck()
	f.expect(carol, "PermissionDenied")
}

func testSessions(t *testing.T, f *fixture) {
	before := len(f.sessions())
	address := f.as("alice")
	conn := must(client.Dial(t.Context(), address))
	defer conn.Close()
	works := func(when string, sessions int) {
		t.Helper()
		if got, n := call(t.Context(), conn), len(f.sessions()); !strings.HasSuffix(got, "alice <nil>") || n != sessions {
			t.Fatalf("%s: %s with %d sessions, want %d", when, got, n, sessions)
		}
	}
	works("cached", before)
	s := must(open(t.Context(), address)).session
	s.created = s.created.Add(-renewAfter)
	works("old", before+1)
	f.kubectl("delete csr " + s.name)
	f.recheck()
	works("deleted", before+1)

	for i, damage := range []func() error{
		func() error { return os.Chmod(s.cache.path, 0o644) },
		func() error { return os.WriteFile(s.cache.path, []byte("{"), 0o600) },
	} {
		must(0, damage())
		f.expect(f.as("alice"), "alice <nil>")
		if n, mode := len(f.sessions()), must(os.Stat(s.cache.path)).Mode(); n != before+2+i || mode != 0o600 {
			t.Errorf("damage %d: %d sessions after %d, and a cache with mode %s", i, n, before, mode)
		}
	}
}

func testPods(t *testing.T, f *fixture) {
	alice := f.as("alice")
	f.setReady("chancery-0", false)
	f.expect(alice, "chancery-1 kubernetes:alice")
	f.serve("chancery-1", nil)
	f.serve("chancery-2", issue(f.root, pkix.Name{CommonName: "web"}, "spiffe://example.org/ns/a/sa/web"))
	f.expect(alice, "chancery-0 kubernetes:alice")
	conns, err := client.DialAll(t.Context(), alice, nil)
	if got := fmt.Sprint(err); len(conns) != 1 || !strings.Contains(got, "chancery-1: TLS handshake: connection refused") ||
		!strings.Contains(got, "sa/web, which is not a server's") {
		t.Fatalf("%d connections, and %v", len(conns), err)
	}
	defer conns[0].Close()
	call(t.Context(), conns[0])
	f.serve("chancery-2", issue(issue(nil, pkix.Name{CommonName: "other"}, ""), pkix.Name{CommonName: "server"}, serverID))
	f.expect(strings.Replace(alice, Scheme, Scheme+"/chancery-2", 1), "verifying the server against the published roots")
	for pod, down := range map[string]bool{"chancery-1": true, "chancery-2": false} {
		_, err := client.Dial(t.Context(), strings.Replace(alice, Scheme, Scheme+"/"+pod, 1))
		if err == nil || errors.Is(err, client.ErrUnreachable) != down {
			t.Errorf("%s: got %v; want unreachable to be %t", pod, err, down)
		}
	}

	f.rotate()
	process.Eventually(t, process.Timeout, "the connection returns under the new root", func() error {
		if got := call(t.Context(), conns[0]); got != "chancery-0 kubernetes:alice <nil>" {
			return errors.New(got)
		}
		return nil
	})
	all := must(client.DialAll(t.Context(), alice, nil))
	for _, conn := range all {
		conn.Close()
	}
	if len(all) != 3 {
		t.Errorf("%d of 3 servers were reached", len(all))
	}

	testPublishedRoots(t, f, alice)

	f.kubectl("-n ca delete pods --all --force")
	if _, err := client.Dial(t.Context(), alice); !errors.Is(err, client.ErrUnreachable) {
		t.Errorf("without pods: %v", err)
	}
}

func testPublishedRoots(t *testing.T, f *fixture, address string) {
	targets := must(resolve(t.Context(), address))
	f.rotate() // after the command has read the roots
	conn, err := targets[0].Dial(t.Context())
	if err != nil {
		t.Fatalf("a server that is ahead of the roots: %v", err)
	}
	conn.Close()

	expired := pkitest.New(t, "expired", nil, pkitest.Expired)
	f.publish(expired.Cert, f.root.Leaf)
	f.expect(address, "kubernetes:alice <nil>")
	f.publish(expired.Cert)
	f.expect(address, "the CA's root expired at", "#the-root-has-expired")
	f.publish(f.root.Leaf)
}

// authenticate returns the caller's name or the reason for the refusal.
func (f *fixture) authenticate(name string, c *tls.Certificate) string {
	p := access.Peer{Metadata: metadata.Pairs(roles.SessionHeader, name)}
	if c != nil {
		p.Chain = []*x509.Certificate{c.Leaf}
	}
	caller, err := f.auth.Authenticate(f.t.Context(), p)
	if r, ok := errors.AsType[*access.Refusal](err); ok {
		return r.Reason
	}
	return must(caller.Name, err)
}

func sessionName(n int) string { return fmt.Sprintf("%s%032x", roles.SessionPrefix, n) }

// request files a request for a key as the cluster's admin.
func (f *fixture) request(name, signer string, c *tls.Certificate) string {
	der := must(x509.CreateCertificateRequest(rand.Reader, &x509.CertificateRequest{}, c.PrivateKey))
	return must(f.Client.CertificatesV1().CertificateSigningRequests().Create(f.t.Context(), &certificatesv1.CertificateSigningRequest{
		ObjectMeta: metav1.ObjectMeta{Name: name},
		Spec: certificatesv1.CertificateSigningRequestSpec{
			Request:    pem.EncodeToMemory(&pem.Block{Type: "CERTIFICATE REQUEST", Bytes: der}),
			SignerName: signer, Usages: []certificatesv1.KeyUsage{certificatesv1.UsageDigitalSignature},
			Username: "alice", // which the API server overwrites
		},
	}, metav1.CreateOptions{})).Name
}

func testRefusals(t *testing.T, f *fixture) {
	own := issue(nil, pkix.Name{CommonName: "own"}, "")
	good := f.request(sessionName(1), roles.SessionSigner, own)
	for _, c := range []struct {
		name  string
		cert  *tls.Certificate
		ahead time.Duration
		want  string
	}{
		{good, own, -time.Hour, "admin_not_yet_valid"},
		{good, own, roles.SessionLifetime - time.Minute, "kubernetes:admin"},
		{good, f.root, 0, "admin_wrong_key"},
		{good, nil, 0, "admin_wrong_key"},
		{good, own, roles.SessionLifetime, "admin_expired"},
		{f.request(sessionName(2), "example.org/other", own), own, 0, "admin_wrong_signer"},
		{f.request("other", roles.SessionSigner, own), own, 0, "admin_unknown_session"},
		{sessionName(3), own, 0, "admin_unknown_session"},
	} {
		f.ahead.Store(int64(c.ahead))
		if got := f.authenticate(c.name, c.cert); got != c.want {
			t.Errorf("%s at %s: got %s, want %s", c.name, c.ahead, got, c.want)
		}
	}
	if _, err := f.auth.Authenticate(t.Context(), access.Peer{}); !errors.Is(err, access.ErrNoCredential) {
		t.Errorf("without a session: %v", err)
	}
}

func testLimitAndOutage(t *testing.T, f *fixture) {
	own := issue(nil, pkix.Name{CommonName: "own"}, "")
	now := time.Now()
	f.auth.Now = func() time.Time { return now }
	good := f.request(sessionName(4), roles.SessionSigner, own)
	want := func(name, want string) {
		t.Helper()
		if got := f.authenticate(name, own); got != want {
			t.Errorf("got %s, want %s", got, want)
		}
	}
	want(good, "kubernetes:admin")
	now = now.Add(time.Minute)
	for i := range 50 {
		want(sessionName(100+i), "admin_unknown_session")
	}
	want(sessionName(99), "admin_rate_limited")
	want(good, "kubernetes:admin")
	f.APIServer().Kill()
	want(good, "kubernetes:admin")
	now = now.Add(time.Minute)
	want(good, "admin_api_unavailable")
}
