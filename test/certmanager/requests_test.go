//go:build !noclientset

package certmanager

import (
	"context"
	"crypto"
	"crypto/rand"
	"crypto/tls"
	"crypto/x509"
	"crypto/x509/pkix"
	"encoding/json"
	"encoding/pem"
	"fmt"
	"log/slog"
	"maps"
	"net"
	"net/url"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/credentials"
	"google.golang.org/grpc/status"
	"google.golang.org/protobuf/reflect/protoreflect"
	"google.golang.org/protobuf/reflect/protoregistry"
	"google.golang.org/protobuf/types/known/emptypb"
	_ "istio.io/api/security/v1alpha1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/apis/meta/v1/unstructured"
	"k8s.io/apimachinery/pkg/runtime/schema"
	"k8s.io/apimachinery/pkg/types"

	_ "github.com/chancery-project/chancery/api/adminv1"
	_ "github.com/chancery-project/chancery/api/chanceryv1"
	"github.com/chancery-project/chancery/internal/collect"
	"github.com/chancery-project/chancery/kube"
	"github.com/chancery-project/chancery/kube/certmanager"
	"github.com/chancery-project/chancery/test/process"
	"github.com/chancery-project/chancery/trust/pki"
	"github.com/chancery-project/chancery/trust/pki/pkitest"
)

// TestRequests has only cert-manager's CRDs, so nothing validates the requests. That is what a tenant gets with the
// label cert-manager.io/disable-validation.
func TestRequests(t *testing.T) {
	crds := process.Tool(t, "cert-manager.yaml")
	c := NewCluster(t, casesConfig, crds, "testdata/webhooks.yaml")
	c.awaitIssuer(t)

	t.Run("cases", func(t *testing.T) {
		cases := readCases()
		for _, x := range cases {
			c.ask(t, x, pkitest.NewKey())
		}
		for _, x := range cases {
			c.checkCase(t, x)
		}
		c.checkAudit(t, len(cases)-collect.Count(cases, func(x testCase) bool { return x.Refused != "" }))
	})
	t.Run("forged", c.testForged)
	t.Run("quota", c.testQuota)
	t.Run("loop", c.testLoop)
	t.Run("pending", c.testPending)
	t.Run("renew", c.testRenew)
	t.Run("no credential", c.testNoCredential)
}

// TestUpgradedCA begins with a CA that release 0.9.0 has created, and whose root has 30 days left.
func TestUpgradedCA(t *testing.T) {
	if !process.Full() {
		t.Skip("a long test; set CHANCERY_FULL=1")
	}
	const lifetimes = "lifetimes: {root: 720h}"
	released := process.Tool(t, "released-70f804cba/chancery")
	c := newEmptyCluster(t, process.Tool(t, "cert-manager.yaml"))
	c.initAuthority(t, released, lifetimes)
	c.Restart(t, lifetimes+"\ncertManager: {enabled: true}")
	c.ask(t, serviceCase("shop", "web"), pkitest.NewKey())
	c.awaitAnswer(t, "shop", "web-1", "Pending", "run `chancery state upgrade`")

	c.Chancery(t, "state upgrade").Must()
	c.awaitIssuer(t)
	a := c.awaitAnswer(t, "shop", "web-1", "Issued", "It expires early, because the root expires at")
	if early := a.roots[0].NotAfter.Sub(a.chain[0].NotAfter); early < 0 || early > time.Hour {
		t.Errorf("it expires %s before the root", early)
	}
}

// awaitIssuer waits until the leader has created the ClusterIssuer, and can sign.
func (c *Cluster) awaitIssuer(t *testing.T) {
	t.Helper()
	issuers := schema.GroupVersionResource{Group: "chancery.dev", Version: "v1alpha1", Resource: "clusterissuers"}
	process.Eventually(t, process.Timeout, "the ClusterIssuer is ready", func() error {
		o, err := c.Dynamic.Resource(issuers).Get(t.Context(), "chancery", metav1.GetOptions{})
		if err != nil {
			return err
		}
		if status, _, message := ready(o); status != "True" {
			return fmt.Errorf("it says %q", message)
		}
		return nil
	})
}

func (c *Cluster) setStatus(t *testing.T, r schema.GroupVersionResource, o metav1.Object, status string) {
	t.Helper()
	_, err := c.Dynamic.Resource(r).Namespace(o.GetNamespace()).Patch(t.Context(), o.GetName(), types.MergePatchType,
		[]byte(`{"status": `+status+`}`), metav1.PatchOptions{}, "status")
	if err != nil {
		t.Fatal(err)
	}
}

// ask does what cert-manager does for a new Certificate, and returns that.
func (c *Cluster) ask(t *testing.T, x testCase, key crypto.Signer) *unstructured.Unstructured {
	t.Helper()
	owner := c.createIssuing(t, x)
	c.approve(t, requestOf(owner, owner.GetName()+"-1", key))
	return owner
}

func (c *Cluster) createIssuing(t *testing.T, x testCase) *unstructured.Unstructured {
	t.Helper()
	owner := c.create(t, x)
	c.setStatus(t, Certificates, owner, `{"conditions": [{"type": "Issuing", "status": "True"}]}`)
	return owner
}

// requestOf returns a request for a Certificate's first revision.
func requestOf(owner *unstructured.Unstructured, name string, key crypto.Signer) *unstructured.Unstructured {
	var spec struct {
		CommonName                                  string
		DNSNames, IPAddresses, URIs, EmailAddresses []string
		Subject                                     struct{ Organizations, OrganizationalUnits []string }
	}
	asked := owner.Object["spec"].(map[string]any)
	must(0, json.Unmarshal(must(json.Marshal(asked)), &spec))
	der := must(x509.CreateCertificateRequest(rand.Reader, &x509.CertificateRequest{
		Subject: pkix.Name{
			CommonName: spec.CommonName, Organization: spec.Subject.Organizations,
			OrganizationalUnit: spec.Subject.OrganizationalUnits,
		},
		DNSNames: spec.DNSNames, EmailAddresses: spec.EmailAddresses,
		IPAddresses: collect.Map(spec.IPAddresses, net.ParseIP), URIs: must(collect.TryMap(spec.URIs, url.Parse)),
	}, key))
	own := maps.Clone(asked)
	maps.DeleteFunc(own, func(field string, _ any) bool {
		return !slices.Contains([]string{"issuerRef", "duration", "isCA", "usages"}, field)
	})
	own["request"] = pem.EncodeToMemory(&pem.Block{Type: "CERTIFICATE REQUEST", Bytes: der})
	r := &unstructured.Unstructured{Object: map[string]any{
		"apiVersion": "cert-manager.io/v1", "kind": "CertificateRequest", "spec": own,
	}}
	r.SetNamespace(owner.GetNamespace())
	r.SetName(name)
	r.SetAnnotations(map[string]string{"cert-manager.io/certificate-revision": "1"})
	r.SetOwnerReferences([]metav1.OwnerReference{*metav1.NewControllerRef(owner, owner.GroupVersionKind())})
	return r
}

// approve creates a request and approves it.
func (c *Cluster) approve(t *testing.T, r *unstructured.Unstructured) {
	t.Helper()
	must(c.Dynamic.Resource(Requests).Namespace(r.GetNamespace()).Create(t.Context(), r, metav1.CreateOptions{}))
	c.setStatus(t, Requests, r, `{"conditions": [{"type": "Approved", "status": "True"}]}`)
}

func (c *Cluster) remove(t *testing.T, r schema.GroupVersionResource, namespace, name string) {
	t.Helper()
	must(0, c.Dynamic.Resource(r).Namespace(namespace).Delete(t.Context(), name, metav1.DeleteOptions{}))
}

// checkAudit checks that the audit logs have an intent for each certificate, and none for a refused request.
func (c *Cluster) checkAudit(t *testing.T, issued int) {
	t.Helper()
	asked := map[string]bool{}
	for _, r := range c.Replicas {
		for line := range strings.Lines(string(must(os.ReadFile(filepath.Join(r.Dir, "audit.jsonl"))))) {
			var record struct {
				Event, Profile string
				Requester      struct {
					Credential string `json:"credential_id"`
				}
			}
			if json.Unmarshal([]byte(line), &record) == nil && record.Event == "intent" && record.Profile == "secret" {
				asked[record.Requester.Credential] = true
			}
		}
	}
	if len(asked) != issued || !asked["CertificateRequest shop/hook-1"] {
		t.Errorf("the audit logs have intents for %v; want %d", asked, issued)
	}
}

func (c *Cluster) testForged(t *testing.T) {
	type request = *unstructured.Unstructured
	victim := requestOf(c.createIssuing(t, serviceCase("victim", "web")), "web-1", pkitest.NewKey())
	set := func(field string, value any) func(request) {
		return func(r request) { r.Object["spec"].(map[string]any)[field] = value }
	}
	const unowned = "no Certificate is waiting"
	seventh := map[string]string{"cert-manager.io/certificate-revision": "7"}
	mistyped := map[string]any{"group": "chancery.dev", "kind": "ClusterIssuer", "name": "x"}
	for name, x := range map[string]struct {
		change  func(request)
		refused string
	}{
		"no-owner":    {func(r request) { r.SetOwnerReferences(nil) }, unowned},
		"other-owner": {func(r request) { r.SetOwnerReferences(victim.GetOwnerReferences()) }, unowned},
		"path-owner": {func(r request) {
			owners := r.GetOwnerReferences()
			owners[0].Name = "x/ns/shop/sa/web"
			r.SetOwnerReferences(owners)
		}, unowned},
		"revision":  {func(r request) { r.SetAnnotations(seventh) }, unowned},
		"issuer":    {set("issuerRef", mistyped), "set issuerRef"},
		"garbage":   {set("request", []byte("garbage")), "one PEM block"},
		"huge":      {set("request", make([]byte, 500_000)), "the limit is"},
		"duration":  {set("duration", "forever"), `duration "forever" is invalid`},
		"negative":  {set("duration", "-1h"), "is invalid"},
		"later-ca":  {set("isCA", true), "isCA is set"},
		"any-usage": {set("usages", []string{"any"}), "is not issued"},
	} {
		r := requestOf(c.createIssuing(t, serviceCase("forger", name)), name, pkitest.NewKey())
		x.change(r)
		c.approve(t, r)
		if a := c.awaitAnswer(t, "forger", name, "Issued or Failed", ""); !strings.Contains(a.message, x.refused) {
			t.Errorf("%s: %s: %s; want %q", name, a.reason, a.message, x.refused)
		}
	}

	// A request that is unapproved or denied is left alone. The later answer shows that the leader has seen them.
	unapproved := requestOf(c.createIssuing(t, serviceCase("forger", "unapproved")), "unapproved", pkitest.NewKey())
	denied := requestOf(c.createIssuing(t, serviceCase("forger", "denied")), "denied", pkitest.NewKey())
	requests := c.Dynamic.Resource(Requests).Namespace("forger")
	must(requests.Create(t.Context(), unapproved, metav1.CreateOptions{}))
	must(requests.Create(t.Context(), denied, metav1.CreateOptions{}))
	c.setStatus(t, Requests, denied,
		`{"conditions": [{"type": "Approved", "status": "True"}, {"type": "Denied", "status": "True"}]}`)
	// The API server accepts this time and this number, and Go's decoders would not.
	odd := c.create(t, serviceCase("forger", "odd"))
	c.setStatus(t, Certificates, odd, `{"notAfter": "2030-01-01t00:00:00z", "revision": 9007199254740991}`)
	owner := c.ask(t, serviceCase("forger", "twice"), pkitest.NewKey())
	c.awaitAnswer(t, "forger", "twice-1", "Issued", "")
	c.approve(t, requestOf(owner, "a-second", pkitest.NewKey()))
	c.awaitAnswer(t, "forger", "a-second", "Failed", "another request for the same revision")
	for _, name := range []string{"unapproved", "denied"} {
		if _, reason, message := ready(must(requests.Get(t.Context(), name, metav1.GetOptions{}))); reason != "" {
			t.Errorf("%s: %s: %s", name, reason, message)
		}
	}
}

func (c *Cluster) testQuota(t *testing.T) {
	for i := range 50 {
		c.create(t, serviceCase("full", fmt.Sprintf("a%02d", i)))
	}
	c.ask(t, serviceCase("full", "z"), pkitest.NewKey())
	c.awaitAnswer(t, "full", "z-1", "Failed", "QuotaExceeded: namespace full already has its quota of 50 Certificates")
	c.ask(t, serviceCase("spare", "z"), pkitest.NewKey())
	c.awaitAnswer(t, "spare", "z-1", "Issued", "")
}

// testLoop requests the same revision again and again.
func (c *Cluster) testLoop(t *testing.T) {
	if !process.Full() {
		t.Skip("a long test; set CHANCERY_FULL=1")
	}
	owner := c.createIssuing(t, serviceCase("loop", "web"))
	for issued := 0; ; issued++ {
		c.approve(t, requestOf(owner, "web-1", pkitest.NewKey()))
		if a := c.awaitAnswer(t, "loop", "web-1", "Issued or Pending", ""); strings.Contains(a.message, "too often") {
			if issued < 20 {
				t.Errorf("it is throttled after %d certificates", issued)
			}
			break
		} else if issued > 25 {
			t.Fatalf("it got %d certificates: %s", issued, a.message)
		}
		c.remove(t, Requests, "loop", "web-1")
	}
	c.ask(t, serviceCase("loop", "other"), pkitest.NewKey())
	c.awaitAnswer(t, "loop", "other-1", "Issued", "")
}

// testPending checks that a cause which passes does not fail the request.
func (c *Cluster) testPending(t *testing.T) {
	const id = "spiffe://cluster.local/chancery/certificate/paused.web"
	c.Chancery(t, "revoke --wait 30s "+id).Must()
	c.ask(t, serviceCase("paused", "web"), pkitest.NewKey())
	c.awaitAnswer(t, "paused", "web-1", "Pending", "IDENTITY_REVOKED")
	c.Chancery(t, "restore "+id).Must()
	c.awaitAnswer(t, "paused", "web-1", "Issued", "")
}

// testRenew checks the snapshot and the trigger, with the server's permissions.
func (c *Cluster) testRenew(t *testing.T) {
	api := must(kube.Connect(c.Path("kubeconfig")))
	read := func() *certmanager.Certificate {
		return collect.Find(must(certmanager.Read(t.Context(), api)).Certificates,
			func(c *certmanager.Certificate) bool { return c.Key() == "renewed/web" })
	}
	owner := c.ask(t, serviceCase("renewed", "web"), pkitest.NewKey())
	a := c.awaitAnswer(t, "renewed", "web-1", "Issued", "")
	stale := read()
	if stale.Content != certmanager.Empty || stale.Next == nil || !stale.Issuing {
		t.Fatalf("before cert-manager stores the certificate: %+v", stale)
	}
	c.setStatus(t, Certificates, owner, fmt.Sprintf(`{"revision": 1, "notAfter": %q, "conditions": [{"type": "Ready",
		"status": "True"}]}`, a.chain[0].NotAfter.Format(time.RFC3339)))
	w := certmanager.NewWatch(api, slog.New(slog.DiscardHandler))
	must(0, w.Renew(t.Context(), stale, "Test", "from an old snapshot"))
	stored := read()
	if stored.Issuing || stored.Content != certmanager.Issued ||
		stored.Secret.Serial.Cmp(a.chain[0].SerialNumber) != 0 || !stored.Secret.Roots[0].Equal(a.roots[0]) {
		t.Fatalf("after it: %+v", stored)
	}
	must(0, w.Renew(t.Context(), stored, "Test", "from a current snapshot"))
	o := must(c.Dynamic.Resource(Certificates).Namespace("renewed").Get(t.Context(), "web", metav1.GetOptions{}))
	if status, _, _ := ready(o); !read().Issuing || status != "True" {
		t.Errorf("after the trigger: %v", o.Object["status"])
	}
}

// testNoCredential calls every RPC on both ports. A Secret's certificate must achieve nothing that a caller without one
// does not.
func (c *Cluster) testNoCredential(t *testing.T) {
	key := pkitest.NewKey()
	c.ask(t, serviceCase("chancery", "server"), key)
	a := c.awaitAnswer(t, "chancery", "server-1", "Issued", "")
	var methods []string
	protoregistry.GlobalFiles.RangeFiles(func(f protoreflect.FileDescriptor) bool {
		for i := range f.Services().Len() {
			s := f.Services().Get(i)
			for j := range s.Methods().Len() {
				methods = append(methods, fmt.Sprintf("/%s/%s", s.FullName(), s.Methods().Get(j).Name()))
			}
		}
		return true
	})
	for _, port := range []string{"listen", "admin"} {
		dial := func(own tls.Certificate) *grpc.ClientConn {
			always := func(*tls.CertificateRequestInfo) (*tls.Certificate, error) { return &own, nil }
			return must(grpc.NewClient(c.Replicas[0].Addresses[port], grpc.WithTransportCredentials(
				credentials.NewTLS(&tls.Config{
					RootCAs: pki.Pool(a.roots), ServerName: "localhost",
					GetClientCertificate: always,
				}))))
		}
		own := tls.Certificate{Certificate: pki.DER(a.chain), PrivateKey: key}
		refused := 0
		for _, method := range methods {
			switch err := callEmpty(t.Context(), dial(own), method); status.Code(err) {
			case codes.Unauthenticated, codes.PermissionDenied:
				refused++
			case codes.Unimplemented:
			default:
				without := callEmpty(t.Context(), dial(tls.Certificate{}), method)
				if status.Code(without) != status.Code(err) {
					t.Errorf("%s%s: %v with the certificate, and %v without", port, method, err, without)
				}
			}
		}
		t.Logf("%s: %d of %d RPCs refuse the certificate", port, refused, len(methods))
		if refused < 4 {
			t.Errorf("%s: only %d RPCs got as far as a refusal", port, refused)
		}
	}
}

// callEmpty sends an empty request, and closes the connection, as the server would after a few refusals.
func callEmpty(ctx context.Context, conn *grpc.ClientConn, method string) error {
	defer conn.Close()
	ctx, cancel := context.WithTimeout(ctx, process.Timeout)
	defer cancel()
	stream, err := conn.NewStream(ctx, &grpc.StreamDesc{ClientStreams: true, ServerStreams: true}, method)
	if err != nil {
		return err
	}
	_ = stream.SendMsg(new(emptypb.Empty)) // RecvMsg has the status
	_ = stream.CloseSend()
	return stream.RecvMsg(new(emptypb.Empty))
}
