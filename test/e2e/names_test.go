package e2e

import (
	"crypto/tls"
	"crypto/x509"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/spiffe/go-spiffe/v2/svid/jwtsvid"
	"github.com/spiffe/go-spiffe/v2/workloadapi"
	admissionv1 "k8s.io/api/admissionregistration/v1"
	corev1 "k8s.io/api/core/v1"
	rbacv1 "k8s.io/api/rbac/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/types"
)

// readNames is what the chart grants with dnsNames.enabled.
var readNames = rbacv1.PolicyRule{
	APIGroups: []string{"", "admissionregistration.k8s.io", "apiextensions.k8s.io", "apiregistration.k8s.io"},
	Resources: []string{
		"services", "mutatingwebhookconfigurations", "validatingwebhookconfigurations", "customresourcedefinitions",
		"apiservices",
	},
	Verbs: []string{"list", "watch"},
}

func (k *Kube) optIn(t *testing.T, p Pod, value string) {
	_, err := k.Client.CoreV1().Pods(p.Namespace).Patch(t.Context(), p.Name, types.MergePatchType,
		fmt.Appendf(nil, `{"metadata": {"labels": {"chancery.dev/dns-names": %q}}}`, value), metav1.PatchOptions{})
	check(t, err)
}

// awaitAudit waits for a record with a reason, which may be empty, and some text in its detail.
func (s *Server) awaitAudit(t *testing.T, reason, detail string) {
	t.Helper()
	Eventually(t, waitTimeout, "the audit log has "+reason+" "+detail, func() error {
		lines, _ := s.Audit(t, func(l auditLine) bool { return l.Reason == reason })
		return contains(fmt.Sprint(lines), detail)
	})
}

// TestPodsFollowTheirServices uses SVIDs of an hour, so every change that it sees was pushed.
func TestPodsFollowTheirServices(t *testing.T) {
	t.Parallel()
	k := SharedKube(t)
	ns := k.Namespace(t, "names")
	cluster := k.Cluster(k.ServerKubeconfig(t, readNames))
	cluster.NodeAgents = []string{ns + "/agent"}
	s := startMachineServer(t, serverYAML{Clusters: []clusterYAML{cluster}, DNSNames: map[string]any{"services": true}})
	pod := k.RunPod(t, ns, "db", "db", ns+"-a")
	neighbor := k.RunPod(t, ns, "web", "web", ns+"-b")
	sidecar := StartAgent(t, s, AgentConfig{Pod: pod, Token: k.BoundToken(t, pod, time.Hour, audience), TTL: time.Hour})
	dir := SocketDir(t)
	WriteToken(t, filepath.Join(dir, "token"), k.BoundToken(t, k.RunPod(t, ns, "agent", "agent", ns+"-b"), time.Hour,
		audience))
	writeFile(t, filepath.Join(dir, "agent.yaml"), fmt.Sprintf(`{server: %q, serverRoots: %q, trustDomain: %q,
  tokenFile: token, socket: %q, metrics: "127.0.0.1:0", node: {stateDir: state}, cache: {keyFile: cache.key}}`,
		s.Listen, s.Roots, trustDomain, filepath.Join(SocketDir(t), "agent.sock")), 0o600)
	node := StartChancery(t, "node", dir, "agent", "-c", "agent.yaml")
	has := func(services ...string) {
		t.Helper()
		var want []string
		subject := "CN=spiffe:ns:" + ns + ":sa:db" // independent of its Services
		for _, name := range services {
			want = append(want, name+"."+ns+".svc", name+"."+ns+".svc.cluster.local")
		}
		Eventually(t, waitTimeout, fmt.Sprintf("the SVID has %q", want), func() error {
			leaf, err := sidecar.Leaf(t)
			if err == nil && (!slices.Equal(leaf.DNSNames, want) || leaf.Subject.String() != subject) {
				err = fmt.Errorf("got %q and %q", leaf.DNSNames, leaf.Subject)
			}
			return err
		})
	}
	service := func(name, app string) {
		_, err := k.Client.CoreV1().Services(ns).Create(t.Context(), &corev1.Service{
			ObjectMeta: metav1.ObjectMeta{Name: name},
			Spec:       corev1.ServiceSpec{ClusterIP: "None", Selector: map[string]string{"app": app}},
		}, metav1.CreateOptions{})
		check(t, err)
	}
	service("db", "db")
	service("web", "web")
	has()
	k.optIn(t, pod, "true")
	has("db")
	check(t, os.Remove(sidecar.TokenFile)) // renewals by certificate must follow the Services too
	service("replica", "db")
	has("db", "replica")
	renewed, err := sidecar.Leaf(t)
	check(t, err)
	renewedBy(t, s, renewed, "mtls")
	node.WaitFor(t, waitTimeout, "has an SVID for its pod", func() error {
		lines, _ := s.Audit(t, func(auditLine) bool { return true })
		return contains(fmt.Sprint(lines), neighbor.SPIFFEID(trustDomain))
	})
	k.optIn(t, neighbor, "true")
	s.awaitAudit(t, "", "DNS:web."+ns+".svc")

	hooks := k.Client.AdmissionregistrationV1().ValidatingWebhookConfigurations()
	_, err = hooks.Create(t.Context(), &admissionv1.ValidatingWebhookConfiguration{
		ObjectMeta: metav1.ObjectMeta{Name: ns},
		Webhooks: []admissionv1.ValidatingWebhook{{ // without rules, it is never called
			Name: "check.example.org", AdmissionReviewVersions: []string{"v1"},
			SideEffects: new(admissionv1.SideEffectClassNone),
			ClientConfig: admissionv1.WebhookClientConfig{
				Service: &admissionv1.ServiceReference{Namespace: ns, Name: "db"},
			},
		}},
	}, metav1.CreateOptions{})
	check(t, err)
	defer hooks.Delete(t.Context(), ns, metav1.DeleteOptions{})
	has("replica")
	s.awaitAudit(t, "NAME_RESERVED", "ValidatingWebhookConfiguration "+ns)
	k.optIn(t, pod, "false")
	has()
}

func TestNoNamesWhileTheClusterCannotBeRead(t *testing.T) {
	t.Parallel()
	k := SharedKube(t)
	ns := k.Namespace(t, "unread")
	named := k.RunPod(t, ns, "db", "db", "node")
	plain := k.RunPod(t, ns, "web", "web", "node")
	k.optIn(t, named, "true")
	s := startMachineServer(t, serverYAML{
		Clusters: []clusterYAML{k.Cluster(k.ServerKubeconfig(t))}, DNSNames: map[string]any{"services": true},
	})
	conn := s.Dial(t)
	mustIssue(t, conn, "a pod without names", Ask{Token: k.BoundToken(t, plain, time.Hour, audience)})
	if _, err := (Ask{Token: k.BoundToken(t, named, time.Hour, audience)}).Create(t.Context(), conn); err == nil {
		t.Error("a pod that has opted in got a certificate")
	}
	s.awaitAudit(t, "NAMES_UNAVAILABLE", "services")
	create := []string{"registration", "create", "-c", s.Config, "--machine=vm", "--id=/db", "--selector=uid:1"}
	if _, stderr, _ := Run(t, "", append(create, "--dns-name", "db.example.org")...); !strings.Contains(stderr,
		"NAMES_UNAVAILABLE") || !strings.Contains(stderr, "dnsNames.enabled") {
		t.Errorf("a registration with a name: got %q", stderr)
	}
	MustRun(t, create...)
}

// defaults records the default SVID of each update of the Workload API.
type defaults struct {
	mu     sync.Mutex
	leaves []*x509.Certificate
}

func (d *defaults) OnX509ContextWatchError(error) {}

func (d *defaults) OnX509ContextUpdate(c *workloadapi.X509Context) {
	d.mu.Lock()
	defer d.mu.Unlock()
	d.leaves = append(d.leaves, c.DefaultSVID().Certificates[0])
}

// await returns the default SVID once it has the given common name. It fails the test if any default SVID so far had a
// different SPIFFE ID path.
func (d *defaults) await(t *testing.T, path, commonName string) (leaf *x509.Certificate) {
	t.Helper()
	Eventually(t, waitTimeout, "the default SVID is "+commonName, func() error {
		d.mu.Lock()
		defer d.mu.Unlock()
		for _, leaf = range d.leaves {
			if leaf.URIs[0].Path != path {
				t.Fatalf("the default became %s", leaf.URIs[0])
			}
		}
		if leaf == nil || leaf.Subject.CommonName != commonName {
			return fmt.Errorf("not after %d updates", len(d.leaves))
		}
		return nil
	})
	return leaf
}

func TestRegistrationNamesAndLifetimes(t *testing.T) {
	t.Parallel()
	a := joinMachineAgent(t, startMachineServer(t, serverYAML{JWT: struct{}{}}), "vm")
	me := fmt.Sprint("uid:", os.Getuid())
	web := a.register(t, "/web", me)
	a.register(t, "/web-admin", me)
	socket := workloadapi.WithAddr("unix://" + a.socket)
	seen := new(defaults)
	go workloadapi.WatchX509Context(t.Context(), seen, socket)
	seen.await(t, "/web", "spiffe:web")

	a.admin(t, "registration", "update", web, "--dns-name", "Web.example.org", "--common-name", "web",
		"--ttl", "3h", "--jwt-ttl", "2m")
	leaf := seen.await(t, "/web", "web")
	if lifetime := leaf.NotAfter.Sub(leaf.NotBefore); (lifetime - 3*time.Hour - time.Minute).Abs() > time.Second {
		t.Errorf("the SVID is valid for %s", lifetime)
	}
	Eventually(t, waitTimeout, "a token lasts two minutes", func() error {
		token, err := workloadapi.FetchJWTSVID(t.Context(), jwtsvid.Params{Audience: jwtAudience}, socket)
		if err == nil && token.Claims["exp"].(float64)-token.Claims["iat"].(float64) != 120 {
			t.Fatalf("got %v", token.Claims)
		}
		return err
	})

	file := filepath.Join(t.TempDir(), "registrations.json")
	writeFile(t, file, strings.Replace(a.admin(t, "registration", "list", "-o", "json"), `"commonName": "web"`,
		`"commonName": "shop"`, 1), 0o600)
	check(t, contains(a.admin(t, "registration", "apply", "-f", file, "--prune"), "0 created, 1 updated, 0 del"))
	seen.await(t, "/web", "shop")

	// The name is checked again at signing, against a config that has changed since.
	a.server.Kill()
	a.server.yaml.DNSNames = map[string]any{"deny": []string{"*.example.org"}}
	a.server.writeConfig(t)
	a.server.Start(t)
	a.server.WaitReady(t)
	a.admin(t, "rotate", "start", "--issuer", "--now")
	a.server.awaitAudit(t, "NAME_RESERVED", "dnsNames.deny")
}

// keyPair reads the files of `svid watch`.
func keyPair(t *testing.T, dir string) tls.Certificate {
	pair, err := tls.LoadX509KeyPair(filepath.Join(dir, "svid.pem"), filepath.Join(dir, "svid_key.pem"))
	check(t, err)
	return pair
}
