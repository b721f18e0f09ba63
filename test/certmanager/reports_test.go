//go:build !noclientset

package certmanager

import (
	"encoding/base64"
	"errors"
	"fmt"
	"net/http"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"
	"time"

	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/client-go/kubernetes"
	"k8s.io/client-go/tools/clientcmd"

	"github.com/chancery-project/chancery/admin/cabundle"
	"github.com/chancery-project/chancery/api/adminv1"
	"github.com/chancery-project/chancery/kube"
	"github.com/chancery-project/chancery/kube/certmanager"
	"github.com/chancery-project/chancery/test/process"
	"github.com/chancery-project/chancery/trust/pki"
	"github.com/chancery-project/chancery/trust/pki/pkitest"
)

// TestReports checks what status, why and trust prune-bundles say about a cluster that has only cert-manager's CRDs.
func TestReports(t *testing.T) {
	c := NewCluster(t, "certManager: {enabled: true}\ndnsNames: {services: true}"+QuickRotations,
		process.Tool(t, "cert-manager.yaml"), filepath.Join(process.Root(t), "deploy/kubernetes/naming"))
	c.awaitIssuer(t)
	c.says(t, "status", 0, "0 Certificates of cert-manager")
	t.Run("caBundles", c.testBundles)
	t.Run("concurrent writer", c.testConcurrentWriter)
	t.Run("Certificates", c.testCertificateReports)
	t.Run("denied name", c.testDeniedName)
}

// anyExit is an exit code that a test does not check.
const anyExit = -1

// says waits until a command, run with the admin's kubeconfig, has an exit code and prints some texts. A text after
// "!" must be absent.
func (c *Cluster) says(t *testing.T, args string, code int, texts ...string) {
	t.Helper()
	var out string
	process.Eventually(t, process.Timeout, args, func() error {
		command := c.Chancery(t, args)
		command.Env = append(command.Env, "KUBECONFIG="+c.AdminKubeconfig)
		var err error
		out, err = command.CombinedOutput()
		got := 0
		if exit, ok := errors.AsType[*exec.ExitError](err); ok {
			got = exit.ExitCode()
		} else if err != nil {
			return err
		}
		if code != anyExit && got != code {
			return fmt.Errorf("it exits with %d, want %d:\n%s", got, code, out)
		}
		for _, text := range texts {
			text, absent := strings.CutPrefix(text, "!")
			if strings.Contains(strings.Join(strings.Fields(out), " "), text) == absent {
				return fmt.Errorf("%q is absent: %t\n%s", text, !absent, out)
			}
		}
		return nil
	})
	t.Logf("chancery %s\n%s", args, out)
}

// hookWith returns a webhook configuration for the Service default/NAME, with one webhook for each caBundle.
func hookWith(name string, bundles ...string) string {
	text := fmt.Sprintf("apiVersion: admissionregistration.k8s.io/v1\nkind: ValidatingWebhookConfiguration\n"+
		"metadata: {name: %s}\nwebhooks:\n", name)
	for i, b := range bundles {
		text += fmt.Sprintf("- {name: w%d.example.org, admissionReviewVersions: [v1], sideEffects: None,\n"+
			"   clientConfig: {service: {namespace: default, name: %s}, caBundle: %q}}\n", i, name, encode(b))
	}
	return text
}

func encode(text string) string { return base64.StdEncoding.EncodeToString([]byte(text)) }

// checkHook checks the caBundles of a webhook configuration.
func (c *Cluster) checkHook(t *testing.T, name string, want ...string) {
	t.Helper()
	hooks := c.Client.AdmissionregistrationV1().ValidatingWebhookConfigurations()
	for i, w := range must(hooks.Get(t.Context(), name, metav1.GetOptions{})).Webhooks {
		if got := string(w.ClientConfig.CABundle); got != want[i] {
			t.Errorf("%s, webhook %d has\n%s\nwant\n%s", name, i, got, want[i])
		}
	}
}

func (c *Cluster) testBundles(t *testing.T) {
	roots := func() string { return c.Chancery(t, "trust export --format pem").MustOutput() }
	replace := func(flags string) (old string) {
		old = roots()
		c.Chancery(t, "rotate start --root"+flags).Must()
		c.AwaitRotation(t, process.Timeout)
		return old
	}
	foreign := pkitest.PEM(pkitest.New(t, "another CA", nil))
	stolen := replace(" --reason compromised") // first, because it would also taint a root that is kept for an undo
	retired := replace("")
	c.Apply(t, hookWith("mixed", foreign+retired))
	c.says(t, "status", 0, "still trusts a retired root", "trust prune-bundles")
	current := roots()

	c.Apply(t, hookWith("mixed", foreign+retired+stolen+current, foreign, stolen+current))
	c.Apply(t, hookWith("only", stolen))
	c.Apply(t, fmt.Sprintf(`{apiVersion: apiextensions.k8s.io/v1, kind: CustomResourceDefinition,
 metadata: {name: things.example.org, annotations: {cert-manager.io/inject-ca-from-secret: default/things}},
 spec: {group: example.org, scope: Cluster, names: {plural: things, kind: Thing},
  versions: [{name: v1, served: true, storage: true, schema: {openAPIV3Schema: {type: object}}}],
  conversion: {strategy: Webhook, webhook: {conversionReviewVersions: [v1],
   clientConfig: {service: {namespace: default, name: things}, caBundle: %q}}}}}`, encode(stolen+current)))
	c.Apply(t, fmt.Sprintf(`{apiVersion: apiregistration.k8s.io/v1, kind: APIService, metadata: {name: v1.api.example.org},
 spec: {group: api.example.org, version: v1, groupPriorityMinimum: 1, versionPriority: 1,
  service: {namespace: default, name: api}, caBundle: %q}}`, encode(current+stolen)))
	c.says(t, "status", 3, "ca-bundle.stolen", "things.example.org", "v1.api.example.org")
	c.says(t, "doctor", 3, "ca-bundle.stolen")

	c.says(t, "trust prune-bundles --dry-run", 2, "remove stolen root", "remove retired root", "Nothing has been changed")
	c.checkHook(t, "mixed", foreign+retired+stolen+current, foreign, stolen+current)
	denied := c.Chancery(t, "trust prune-bundles")
	denied.Env = append(denied.Env, "KUBECONFIG="+c.Path("kubeconfig")) // the server's own
	if out, err := denied.CombinedOutput(); err == nil || !strings.Contains(out, "forbidden") {
		t.Errorf("without the permission: %v\n%s", err, out)
	}
	c.says(t, "trust prune-bundles", 2, "removed stolen root", "it is the last certificate", "Secret default/things")
	c.checkHook(t, "mixed", foreign+current, foreign, current)
	c.checkHook(t, "only", stolen)

	c.Kubectl(t, "delete", "validatingwebhookconfiguration/only").Must()
	c.says(t, "trust prune-bundles", 0, "No caBundle has")
	c.Kubectl(t, "delete", "apiservice/v1.api.example.org").Must()
	c.says(t, "status", anyExit, "!ca-bundle.stolen", "!still trusts a retired root")
}

type roundTripper func(*http.Request) (*http.Response, error)

func (f roundTripper) RoundTrip(r *http.Request) (*http.Response, error) { return f(r) }

// testConcurrentWriter inserts a webhook and adds a root between the pruner's read and its write.
func (c *Cluster) testConcurrentWriter(t *testing.T) {
	bad, good, added := pkitest.New(t, "stolen", nil), pkitest.New(t, "good", nil), pkitest.New(t, "added", nil)
	c.Apply(t, hookWith("raced", pkitest.PEM(bad, good)))
	snapshot := must(certmanager.Read(t.Context(), must(kube.Connect(c.AdminKubeconfig))))
	config := must(clientcmd.BuildConfigFromFlags("", c.AdminKubeconfig))
	patches := 0
	config.Wrap(func(next http.RoundTripper) http.RoundTripper {
		return roundTripper(func(r *http.Request) (*http.Response, error) {
			if r.Method == http.MethodPatch {
				if patches++; patches == 1 {
					c.Apply(t, hookWith("raced", pkitest.PEM(added), pkitest.PEM(bad, good, added)))
				}
			}
			return next.RoundTrip(r)
		})
	})
	results := cabundle.Pruner{
		History: cabundle.History{RootHistory: &adminv1.RootHistory{Stolen: []string{pki.ID(bad.Cert)}}},
		Client:  kubernetes.NewForConfigOrDie(config).CoreV1().RESTClient(),
	}.Prune(t.Context(), snapshot.Bundles)
	if len(results) != 1 || results[0].Kept != "" || patches != 2 {
		t.Errorf("after %d patches: %+v", patches, results)
	}
	c.checkHook(t, "raced", pkitest.PEM(added), pkitest.PEM(good, added))
}

func (c *Cluster) testCertificateReports(t *testing.T) {
	good := c.ask(t, serviceCase("shop", "web"), pkitest.NewKey())
	a := c.awaitAnswer(t, "shop", "web-1", "Issued", "")
	c.setStatus(t, Certificates, good, fmt.Sprintf(`{"revision": 1, "notAfter": %q, "renewalTime": %[1]q,
		"conditions": [{"type": "Ready", "status": "True"}]}`, a.chain[0].NotAfter.Format(time.RFC3339)))
	for _, subject := range []string{"certificate/web", "cert/web -n shop", a.chain[0].URIs[0].String()} {
		c.says(t, "why "+subject, 0, "web.shop.svc", "has a current certificate in Secret web")
	}
	c.says(t, "why certificate/web -n default", 1, "no such Certificate")

	wrong := serviceCase("bank", "web")
	wrong.Spec["dnsNames"] = []any{"web.shop.svc"}
	c.ask(t, wrong, pkitest.NewKey())
	c.setStatus(t, Certificates, c.create(t, serviceCase("bank", "late")), fmt.Sprintf(`{"conditions": [{"type": "Issuing",
		"status": "True", "lastTransitionTime": %q}]}`, time.Now().Add(-time.Hour).Format(time.RFC3339)))
	c.says(t, "status", 2, "secret.refused", "bank/web is refused", "secret.overdue", "bank/late has been waiting",
		"1 current, 1 overdue, 1 refused", "only SVIDs, not Secrets")
	c.says(t, "why certificate/web", 1, "several namespaces")
	c.says(t, "why certificate/web -n bank", 1, "belongs to another namespace")
	c.says(t, "why certificate/late", 1, "cert-manager's controller")
	metrics := string(must(process.HTTPGet(http.DefaultClient, "http://"+c.Replicas[0].Addresses["metrics"]+"/metrics")))
	if want := `chancery_server_secrets{state="refused"} 1`; !strings.Contains(metrics, want) {
		t.Errorf("the metrics lack %s", want)
	}

	kindless := serviceCase("bank", "kindless")
	kindless.Spec["issuerRef"] = map[string]any{"group": "chancery.dev", "name": "chancery"}
	unapproved := requestOf(c.createIssuing(t, kindless), "kindless-1", pkitest.NewKey())
	must(c.Dynamic.Resource(Requests).Namespace("bank").Create(t.Context(), unapproved, metav1.CreateOptions{}))
	c.says(t, "why certificate/kindless", anyExit, "give its issuerRef `kind: ClusterIssuer`")

	c.remove(t, Certificates, "bank", "kindless")
	c.remove(t, Certificates, "bank", "web")
	c.remove(t, Certificates, "bank", "late")
	c.says(t, "status", anyExit, "!secret.refused", "!secret.overdue", "1 Certificate of cert-manager")
}

func (c *Cluster) testDeniedName(t *testing.T) {
	c.Apply(t, `{apiVersion: v1, kind: ServiceAccount, metadata: {name: hook, namespace: default}}
---
{apiVersion: v1, kind: Service, metadata: {name: hook, namespace: default},
 spec: {selector: {app: hook}, ports: [{port: 443}]}}
---
{apiVersion: v1, kind: Pod,
 metadata: {name: hook, namespace: default, labels: {app: hook, chancery.dev/dns-names: "true"}},
 spec: {nodeName: one, serviceAccountName: hook, containers: [{name: hook, image: hook}]}}`)
	c.says(t, "status", anyExit, "!dns-name.denied")
	c.Apply(t, hookWith("hook", ""))
	c.says(t, "status", 2, "dns-name.denied", `default/hook: "hook.default.svc" is reserved for`)
	c.says(t, "why default/hook", 1, `lack a DNS name: "hook.default.svc"`, "cert-manager Certificate")
	c.Kubectl(t, "delete", "validatingwebhookconfiguration/hook").Must()
	c.says(t, "status", anyExit, "!dns-name.denied")
	c.says(t, "why default/hook", anyExit, "!lack a DNS name")
}

// TestReportsWithCertManager checks that a rotation raises no finding about Secrets, and that a root which cainjector
// has kept can be pruned.
func TestReportsWithCertManager(t *testing.T) {
	needCertManager(t)
	l := &lifecycle{Cluster: NewCluster(t, "certManager: {enabled: true}"+QuickRotations)}
	l.peers = l.watchPeers(t, "hook")
	l.says(t, "status", 0)
	l.StartCertManager(t)
	l.issue(t)
	l.says(t, "why certificate/hook -n shop", 0, "1 caBundle has its roots")

	l.Chancery(t, "rotate start --root").Must()
	process.Eventually(t, 2*process.Timeout, "the rotation ends", func() error {
		if out, _ := l.Chancery(t, "status -o json").Output(); strings.Contains(out, `"secret.`) {
			t.Fatalf("during a rotation: %s", out)
		}
		if out := l.Chancery(t, "rotate status -o json").MustOutput(); strings.Contains(out, `"rotation": {`) {
			return errors.New(out)
		}
		return nil
	})
	l.awaitOnly(t, func(string) bool { return true })
	l.says(t, "status", 0, "3 current", "still trusts a retired root")

	l.replaceRoot(t, "rotate start --root --reason compromised")
	l.says(t, "status", 3, "ca-bundle.stolen")
	l.says(t, "why certificate/hook -n shop", 1, "has the stolen root")
	l.says(t, "trust prune-bundles", 0, "removed stolen root")
	l.says(t, "why certificate/hook -n shop", 0, "1 caBundle has its roots")
	l.says(t, "status", anyExit, "!ca-bundle.stolen")
	if err := l.verifyWebhook(t); err != nil {
		t.Errorf("the API server would refuse the webhook: %v", err)
	}
}
