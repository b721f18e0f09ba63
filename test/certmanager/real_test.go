//go:build !noclientset

package certmanager

import (
	"crypto/tls"
	"crypto/x509"
	"errors"
	"fmt"
	"net/http"
	"slices"
	"strings"
	"sync"
	"testing"

	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/apis/meta/v1/unstructured"
	"k8s.io/apimachinery/pkg/types"

	"github.com/chancery-project/chancery/internal/collect"
	"github.com/chancery-project/chancery/kube"
	"github.com/chancery-project/chancery/kube/certmanager"
	"github.com/chancery-project/chancery/test/process"
	"github.com/chancery-project/chancery/trust"
	"github.com/chancery-project/chancery/trust/pki"
)

func needCertManager(t *testing.T) {
	if !process.Full() {
		t.Skip("a long test; set CHANCERY_FULL=1")
	}
	process.Tool(t, "cert-manager")
}

// TestCertificates gives real cert-manager the Certificates of public charts and of a hostile tenant.
func TestCertificates(t *testing.T) {
	needCertManager(t)
	c := NewCluster(t, casesConfig, "testdata/webhooks.yaml")
	c.StartCertManager(t)
	other := serviceCase("tenant", "other-name")
	other.Spec["otherNames"] = []any{map[string]any{"oid": "1.3.6.1.4.1.311.20.2.3", "utf8Value": "root@example.org"}}
	other.Refused = "an otherName"
	literal := serviceCase("tenant", "literal")
	literal.Spec["literalSubject"] = "CN=literal.tenant.svc,CN=postgres,O=system:masters"
	large := serviceCase("tenant", "p521")
	large.Spec["privateKey"] = map[string]any{"algorithm": "ECDSA", "size": int64(521)}
	large.Refused = "set privateKey to"
	cases := append(readCases(), other, literal, large)
	for _, x := range cases {
		c.create(t, x)
	}
	for _, x := range cases {
		a := c.checkCase(t, x)
		// The owner finds a refusal on the Certificate itself, and otherwise the certificate in the Secret.
		c.awaitCertificate(t, x, func(o *unstructured.Unstructured) bool {
			status, _, _ := ready(o)
			return (a.chain != nil && status == "True") ||
				(a.chain == nil && strings.Contains(fmt.Sprint(o.Object["status"]), a.message))
		})
		if a.chain == nil {
			continue
		}
		s := must(c.Client.CoreV1().Secrets(x.Namespace).Get(t.Context(), x.Name, metav1.GetOptions{}))
		if got := must(contentOf(s)); !got.chain[0].Equal(a.chain[0]) || verify(got.chain, got.roots, "") != nil {
			t.Errorf("%s: its Secret has another certificate than its first request, or wrong roots", x.Name)
		}
	}
	// What was left out or shortened does not make cert-manager ask again.
	for _, o := range must(c.Dynamic.Resource(Requests).List(t.Context(), metav1.ListOptions{})).Items {
		if !strings.HasSuffix(o.GetName(), "-1") {
			t.Errorf("cert-manager has also created the request %s", o.GetName())
		}
	}
}

func (c *Cluster) awaitCertificate(t *testing.T, x testCase, holds func(*unstructured.Unstructured) bool) {
	t.Helper()
	process.Eventually(t, process.Timeout, "Certificate "+x.Name+" has its status", func() error {
		o, err := c.Dynamic.Resource(Certificates).Namespace(x.Namespace).Get(t.Context(), x.Name, metav1.GetOptions{})
		if err == nil && !holds(o) {
			err = fmt.Errorf("it has %v", o.Object["status"])
		}
		return err
	})
}

// content is what a Secret holds.
type content struct{ chain, roots []*x509.Certificate }

func contentOf(s *corev1.Secret) (c content, err error) {
	_, mismatch := tls.X509KeyPair(s.Data["tls.crt"], s.Data["tls.key"])
	var rootsErr error
	c.chain, err = trust.ParseCertificates(s.Data["tls.crt"])
	c.roots, rootsErr = trust.ParseCertificates(s.Data["ca.crt"])
	return c, errors.Join(mismatch, err, rootsErr)
}

// root returns the ID of the root of the leaf.
func (c content) root() string {
	return fmt.Sprintf("%x", c.chain[len(c.chain)-1].AuthorityKeyId)
}

// peers follows every change of some Secrets, and checks that each always verifies all others.
type peers struct {
	mu      sync.Mutex
	secrets map[string]content // by namespace
	changes int
	broken  []string
}

// watchPeers follows the Secrets with a name, one in each namespace.
func (c *Cluster) watchPeers(t *testing.T, name string) *peers {
	p := &peers{secrets: map[string]content{}}
	named := metav1.ListOptions{FieldSelector: "metadata.name=" + name}
	w := must(c.Client.CoreV1().Secrets("").Watch(t.Context(), named))
	go func() {
		for e := range w.ResultChan() {
			if s, ok := e.Object.(*corev1.Secret); ok {
				p.put(s)
			}
		}
	}()
	return p
}

func (p *peers) put(s *corev1.Secret) {
	p.mu.Lock()
	defer p.mu.Unlock()
	changed, err := contentOf(s)
	if err != nil {
		p.broken = append(p.broken, fmt.Sprintf("%s: %v", s.Namespace, err))
		return
	}
	p.secrets[s.Namespace] = changed
	p.changes++
	for namespace, other := range p.secrets {
		err := errors.Join(verify(changed.chain, other.roots, ""), verify(other.chain, changed.roots, ""))
		if err != nil {
			p.broken = append(p.broken, fmt.Sprintf("%s and %s: %v", s.Namespace, namespace, err))
		}
	}
}

func (p *peers) get(namespace string) content {
	p.mu.Lock()
	defer p.mu.Unlock()
	return p.secrets[namespace]
}

// await waits until the Secret of each namespace satisfies a condition.
func (p *peers) await(t *testing.T, what string, holds func(content) bool, namespaces ...string) {
	t.Helper()
	process.Eventually(t, process.Timeout, what, func() error {
		for _, namespace := range namespaces {
			if s := p.get(namespace); s.chain == nil {
				return errors.New(namespace + " has no Secret")
			} else if !holds(s) {
				return fmt.Errorf("%s has %v under %s, and the roots %s", namespace, s.chain[0].URIs, s.root(),
					collect.Map(s.roots, pki.ID))
			}
		}
		return nil
	})
}

// take returns the changes and the failed verifications since the last call.
func (p *peers) take() (changes int, broken []string) {
	p.mu.Lock()
	defer p.mu.Unlock()
	changes, broken = p.changes, p.broken
	p.changes, p.broken = 0, nil
	return changes, broken
}

// lifecycle is a cluster with the Certificate "hook" in three namespaces. The first fills a caBundle.
type lifecycle struct {
	*Cluster
	peers   *peers
	manager *process.Process
}

var namespaces = []string{"shop", "bank", "depot"}

// TestLifecycle takes Secrets through everything that changes the CA. The steps build on each other.
func TestLifecycle(t *testing.T) {
	needCertManager(t)
	l := &lifecycle{Cluster: NewCluster(t, "certManager: {enabled: true}"+QuickRotations)}
	l.peers = l.watchPeers(t, "hook")
	// These processes outlive the step that starts them.
	start := func() { l.manager = l.StartCertManager(t) }
	restart := func(config string) { l.Restart(t, config+QuickRotations) }
	for _, step := range []struct {
		name string
		run  func(*testing.T)
	}{
		{"no CRDs", l.rotateWithoutCRDs},
		{"issuance", func(t *testing.T) { start(); l.issue(t) }},
		{"revocation", l.revoke},
		{"rotation", l.rotate},
		{"rollback", l.rollBack},
		{"cert-manager down", func(t *testing.T) { l.rotateThroughOutage(t, start) }},
		{"grant", func(t *testing.T) { l.grant(t, restart) }},
		{"leaving", l.leave},
		{"migration", l.migrate},
		{"theft", l.steal},
		{"failover", l.failOver},
	} {
		if !t.Run(step.name, step.run) {
			t.Log(l.Chancery(t, "rotate status").CombinedOutput())
			t.Fatal("the later steps depend on this one")
		}
		changes, broken := l.peers.take()
		t.Logf("%s: %d changes of Secrets, %d failed verifications", step.name, changes, len(broken))
		if len(broken) > 0 && step.name != "theft" { // a stolen root is removed without regard to traffic
			t.Errorf("%s: %q", step.name, broken)
		}
	}
}

// checkHealthy waits until status reports no problem.
func (l *lifecycle) checkHealthy(t *testing.T) {
	t.Helper()
	process.Eventually(t, process.Timeout, "status is clean", func() error {
		_, err := l.Chancery(t, "status").CombinedOutput()
		return err
	})
}

func (l *lifecycle) rotateWithoutCRDs(t *testing.T) {
	l.awaitIssuer(t)
	l.Chancery(t, "rotate start --root").Must()
	l.AwaitRotation(t, process.Timeout)
	l.checkHealthy(t)
}

func (l *lifecycle) issue(t *testing.T) {
	l.Create(t, `{apiVersion: admissionregistration.k8s.io/v1, kind: ValidatingWebhookConfiguration,
 metadata: {name: hook, annotations: {cert-manager.io/inject-ca-from: shop/hook}},
 webhooks: [{name: hook.example.org, clientConfig: {service: {namespace: shop, name: hook}},
  admissionReviewVersions: [v1], sideEffects: None}]}`)
	for _, namespace := range namespaces {
		x := serviceCase(namespace, "hook")
		l.create(t, x)
		l.checkCase(t, x)
	}
	l.peers.await(t, "each has one root", func(s content) bool { return len(s.roots) == 1 }, namespaces...)
	process.Eventually(t, process.Timeout, "the caBundle is filled", func() error { return l.verifyWebhook(t) })
	l.checkHealthy(t)
}

// verifyWebhook verifies the first Secret as the API server would.
func (l *lifecycle) verifyWebhook(t *testing.T) error {
	o := must(l.Client.AdmissionregistrationV1().ValidatingWebhookConfigurations().Get(t.Context(), "hook",
		metav1.GetOptions{}))
	roots, err := trust.ParseCertificates(o.Webhooks[0].ClientConfig.CABundle)
	return errors.Join(err, verify(l.peers.get("shop").chain, roots, "hook.shop.svc"))
}

func (l *lifecycle) revoke(t *testing.T) {
	old := l.peers.get("shop").chain[0]
	bystander := l.peers.get("bank").chain[0]
	l.Chancery(t, fmt.Sprintf("revoke %x --reason keyCompromise", old.SerialNumber.Bytes())).Must()
	l.peers.await(t, "the revoked certificate and its key are replaced", func(s content) bool {
		return !trust.SameKey(s.chain[0].PublicKey, old.PublicKey)
	}, "shop")
	if !l.peers.get("bank").chain[0].Equal(bystander) {
		t.Error("another Secret was renewed too")
	}

	// A revoked identity gets no certificate, so its renewal waits for the restore.
	old = l.peers.get("depot").chain[0]
	id := old.URIs[0].String()
	l.Chancery(t, "revoke "+id).Must()
	l.Chancery(t, "restore "+id).Must()
	l.peers.await(t, "it is renewed when restored", func(s content) bool { return !s.chain[0].Equal(old) }, "depot")
}

// awaitOnly waits for the end of a rotation, and until each Secret has one root, which passes a test.
func (l *lifecycle) awaitOnly(t *testing.T, wanted func(root string) bool) {
	t.Helper()
	l.AwaitRotation(t, 2*process.Timeout)
	l.peers.await(t, "each Secret has only the right root", func(s content) bool {
		return len(s.roots) == 1 && pki.ID(s.roots[0]) == s.root() && wanted(s.root())
	}, namespaces...)
	if err := l.verifyWebhook(t); err != nil {
		t.Errorf("the API server would refuse the webhook: %v", err)
	}
}

// replaceRoot runs a command, and waits until it has replaced the root.
func (l *lifecycle) replaceRoot(t *testing.T, command string) {
	t.Helper()
	old := l.peers.get("shop").root()
	l.Chancery(t, command).Must()
	l.awaitOnly(t, func(root string) bool { return root != old })
}

func (l *lifecycle) rotate(t *testing.T) {
	if plan := l.Chancery(t, "rotate plan --root").Must(); !strings.Contains(plan, "3 Secrets") {
		t.Errorf("the plan does not count the Secrets:\n%s", plan)
	}
	l.replaceRoot(t, "rotate start --root")
	l.checkHealthy(t)
}

func (l *lifecycle) rollBack(t *testing.T) {
	old := l.peers.get("shop").root()
	l.Chancery(t, "rotate start --root --namespace shop").Must()
	l.peers.await(t, "the chosen namespace moves", func(s content) bool { return s.root() != old }, "shop")
	if l.peers.get("bank").root() != old {
		t.Error("another namespace has moved too")
	}
	l.Chancery(t, "rotate rollback").Must()
	l.awaitOnly(t, func(root string) bool { return root == old })
}

func (l *lifecycle) rotateThroughOutage(t *testing.T, restart func()) {
	old := l.peers.get("shop").root()
	l.manager.Kill()
	l.checkHealthy(t) // no Secret is due, so nothing suffers
	l.Chancery(t, "rotate start --root").Must()
	process.Eventually(t, process.Timeout, "the rotation names a Secret that lags", func() error {
		if out := l.Chancery(t, "rotate status").Must(); !strings.Contains(out, "bank/hook") {
			return errors.New(out)
		}
		return nil
	})
	restart()
	l.awaitOnly(t, func(root string) bool { return root != old })
}

// grant checks that a refused Certificate is issued as soon as the servers have a grant for it, and is reported once
// the grant is withdrawn. The rolling restarts must not renew any other.
func (l *lifecycle) grant(t *testing.T, restart func(config string)) {
	bystander := l.peers.get("bank").chain[0]
	x := serviceCase("edge", "gateway")
	x.Spec["dnsNames"] = []any{"www.example.net"}
	x.Refused = "certManager.grants"
	l.create(t, x)
	l.checkCase(t, x)
	restart("certManager: {enabled: true, grants: [{namespace: edge, names: [www.example.net]}]}")
	l.awaitAnswer(t, "edge", "gateway-1", "Issued", "")
	l.awaitCertificate(t, x, func(o *unstructured.Unstructured) bool {
		status, _, _ := ready(o)
		return status == "True"
	})
	restart("certManager: {}")
	const foreseen = "its next renewal will fail: NamesNotAllowed"
	l.says(t, "status", anyExit, "edge/gateway", foreseen)
	l.says(t, "why certificate/gateway -n edge", 1, foreseen, "!0001-01-01", "!1970-01-01")
	l.says(t, "rotate plan --root", anyExit, "edge/gateway", foreseen)
	l.remove(t, Certificates, "edge", "gateway")
	l.checkHealthy(t)
	if !l.peers.get("bank").chain[0].Equal(bystander) {
		t.Error("another Secret was renewed too")
	}
}

func (l *lifecycle) migrate(t *testing.T) {
	l.replaceRoot(t, "trust migrate start --to mesh.example --now")
	l.peers.await(t, "each has the new trust domain", func(s content) bool {
		return s.chain[0].URIs[0].Host == "mesh.example"
	}, namespaces...)
}

func (l *lifecycle) patch(t *testing.T, namespace, spec string) {
	t.Helper()
	must(l.Dynamic.Resource(Certificates).Namespace(namespace).Patch(t.Context(), "hook", types.MergePatchType,
		[]byte(`{"spec": `+spec+`}`), metav1.PatchOptions{}))
}

// steal checks that a theft overrules an owner who has disabled renewals.
func (l *lifecycle) steal(t *testing.T) {
	l.patch(t, "bank", `{"renewal": {"policy": "Disabled"}}`)
	l.replaceRoot(t, "rotate start --root --reason compromised")
	l.patch(t, "bank", `{"renewal": null}`)
}

// failOver kills the replica that has signed, and changes a Certificate.
func (l *lifecycle) failOver(t *testing.T) {
	i := slices.IndexFunc(l.Replicas, func(r *Replica) bool {
		metrics := must(process.HTTPGet(http.DefaultClient, "http://"+r.Addresses["metrics"]+"/metrics"))
		return strings.Contains(string(metrics), "\nchancery_ca_drives 1")
	})
	if i < 0 {
		t.Fatal("no replica is the leader")
	}
	l.Replicas[i].Kill()
	l.patch(t, "shop", `{"dnsNames": ["hook.shop.svc", "more.shop.svc"]}`)
	l.peers.await(t, "the next leader signs", func(s content) bool { return len(s.chain[0].DNSNames) == 2 }, "shop")
}

// leave moves a Certificate to another issuer, after which Chancery no longer counts it.
func (l *lifecycle) leave(t *testing.T) {
	l.Create(t, `{apiVersion: cert-manager.io/v1, kind: ClusterIssuer, metadata: {name: own}, spec: {selfSigned: {}}}`)
	x := serviceCase("depot", "moved")
	l.create(t, x)
	l.checkCase(t, x)
	api := must(kube.Connect(l.Path("kubeconfig")))
	count := func(want int) {
		t.Helper()
		process.Eventually(t, process.Timeout, "the snapshot has the Secrets", func() error {
			s, err := certmanager.Read(t.Context(), api)
			issued := collect.Count(s.Certificates, func(c *certmanager.Certificate) bool { return c.Secret != nil })
			if err == nil && (issued != want || len(s.Certificates) != want) {
				err = fmt.Errorf("%d of %d are issued; want %d", issued, len(s.Certificates), want)
			}
			return err
		})
	}
	count(4)
	l.Kubectl(t, "patch", "certificate/moved", "-n", "depot", "--type=merge", "-p",
		`{"spec": {"issuerRef": {"group": "cert-manager.io", "name": "own"}}}`).Must()
	count(3)
}
