//go:build !noclientset

package certmanager

import (
	"cmp"
	"crypto/x509"
	"encoding/base64"
	"errors"
	"fmt"
	"maps"
	"os"
	"slices"
	"strings"
	"testing"
	"time"

	corev1 "k8s.io/api/core/v1"
	apierrors "k8s.io/apimachinery/pkg/api/errors"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/apis/meta/v1/unstructured"
	"sigs.k8s.io/yaml"

	"github.com/chancery-project/chancery/test/process"
	"github.com/chancery-project/chancery/trust"
	"github.com/chancery-project/chancery/trust/hostname"
	"github.com/chancery-project/chancery/trust/pki"
	"github.com/chancery-project/chancery/trust/pki/pkitest"
)

// casesConfig is what the files in testdata assume.
const casesConfig = `admins: [spiffe://cluster.local/admin/alice]
adminListen: 127.0.0.1:0
certManager:
  enabled: true
  quota: 50
  grants:
  - {namespace: gateway, names: ["*.example.org", "*.example.com", reporting]}
  - {namespace: kube-system, names: ["**.hubble-grpc.cilium.io"]}`

var ourIssuer = map[string]any{"group": "chancery.dev", "kind": "ClusterIssuer", "name": "chancery"}

func must[T any](v T, err error) T { return pkitest.Must(v, err) }

// testCase is an entry of a file in testdata.
type testCase struct {
	Name, Namespace           string
	Spec                      map[string]any
	DNS                       []string
	CommonName, Refused, Says string
}

func readCases() (all []testCase) {
	for _, file := range []string{"testdata/charts.yaml", "testdata/hostile.yaml"} {
		var cases []testCase
		must(0, yaml.UnmarshalStrict(must(os.ReadFile(file)), &cases))
		for _, c := range cases {
			c.Namespace = cmp.Or(c.Namespace, "tenant")
			all = append(all, c)
		}
	}
	return all
}

// serviceCase is a Certificate for the Service of its own name.
func serviceCase(namespace, name string) testCase {
	dns := name + "." + namespace + ".svc"
	return testCase{Namespace: namespace, Name: name, DNS: []string{dns}, Spec: map[string]any{
		"dnsNames": []any{dns}, "privateKey": map[string]any{"algorithm": "ECDSA", "size": int64(256)},
	}}
}

// create creates the Certificate of a case, and its namespace.
func (c *Cluster) create(t *testing.T, x testCase) *unstructured.Unstructured {
	t.Helper()
	namespace := &corev1.Namespace{ObjectMeta: metav1.ObjectMeta{Name: x.Namespace}}
	_, err := c.Client.CoreV1().Namespaces().Create(t.Context(), namespace, metav1.CreateOptions{})
	if err != nil && !apierrors.IsAlreadyExists(err) {
		t.Fatal(err)
	}
	spec := map[string]any{"secretName": x.Name, "issuerRef": ourIssuer}
	maps.Copy(spec, x.Spec)
	o, err := c.Dynamic.Resource(Certificates).Namespace(x.Namespace).Create(t.Context(), &unstructured.Unstructured{
		Object: map[string]any{
			"apiVersion": "cert-manager.io/v1", "kind": "Certificate", "metadata": map[string]any{"name": x.Name},
			"spec": spec,
		},
	}, metav1.CreateOptions{})
	if err != nil {
		t.Fatalf("%s: %v", x.Name, err)
	}
	return o
}

// answer is the status of a request.
type answer struct {
	reason, message string
	chain, roots    []*x509.Certificate
}

// ready returns the status, the reason and the message of an object's condition Ready.
func ready(o *unstructured.Unstructured) (status, reason, message string) {
	conditions, _, _ := unstructured.NestedSlice(o.Object, "status", "conditions")
	for _, c := range conditions {
		if c := c.(map[string]any); c["type"] == "Ready" {
			return fmt.Sprint(c["status"]), fmt.Sprint(c["reason"]), fmt.Sprint(c["message"])
		}
	}
	return "", "", ""
}

// awaitAnswer waits until a request has one of the reasons, and a message with the text.
func (c *Cluster) awaitAnswer(t *testing.T, namespace, name, reasons, text string) (a answer) {
	t.Helper()
	var o *unstructured.Unstructured
	process.Eventually(t, process.Timeout, "request "+namespace+"/"+name+" is "+reasons, func() (err error) {
		o, err = c.Dynamic.Resource(Requests).Namespace(namespace).Get(t.Context(), name, metav1.GetOptions{})
		if err != nil {
			return err
		}
		_, a.reason, a.message = ready(o)
		if !slices.Contains(strings.Split(reasons, " or "), a.reason) || !strings.Contains(a.message, text) {
			return fmt.Errorf("its status is %v", o.Object["status"])
		}
		return nil
	})
	for field, into := range map[string]*[]*x509.Certificate{"certificate": &a.chain, "ca": &a.roots} {
		if text, _, _ := unstructured.NestedString(o.Object, "status", field); text != "" {
			*into = must(trust.ParseCertificates(must(base64.StdEncoding.DecodeString(text))))
		}
	}
	return a
}

// verify checks a chain as a TLS peer does. host may be empty.
func verify(chain, roots []*x509.Certificate, host string) error {
	if len(chain) == 0 {
		return errors.New("no certificate")
	}
	_, err := chain[0].Verify(x509.VerifyOptions{
		Roots: pki.Pool(roots), Intermediates: pki.Pool(chain[1:]), DNSName: host,
		KeyUsages: []x509.ExtKeyUsage{x509.ExtKeyUsageAny},
	})
	return err
}

// checkCase compares the answer to a Certificate's first request with its case.
func (c *Cluster) checkCase(t *testing.T, x testCase) answer {
	t.Helper()
	a := c.awaitAnswer(t, x.Namespace, x.Name+"-1", "Issued or Failed", "")
	if issued := a.chain != nil; issued != (x.Refused == "") || !strings.Contains(a.message, x.Refused+x.Says) {
		t.Errorf("%s: %s: %s; want %q", x.Name, a.reason, a.message, x.Refused+x.Says)
	}
	if a.chain == nil {
		return a
	}
	leaf := a.chain[0]
	path := "/chancery/certificate/" + x.Namespace + "." + x.Name
	got := fmt.Sprint(leaf.Subject.Names, leaf.DNSNames, leaf.URIs, leaf.IPAddresses, leaf.EmailAddresses, leaf.IsCA)
	want := fmt.Sprintf("[{2.5.4.3 %s}] %v [spiffe://cluster.local%s] [] [] false",
		cmp.Or(x.CommonName, hostname.Derive(path)), x.DNS, path)
	if err := verify(a.chain, a.roots, ""); err != nil || got != want {
		t.Errorf("%s: got %s, want %s; verifying: %v", x.Name, got, want, err)
	}
	asked, _ := x.Spec["duration"].(string)
	lifetime := min(must(time.ParseDuration(cmp.Or(asked, "2160h"))), 2160*time.Hour)
	if off := lifetime - time.Until(leaf.NotAfter); off < -time.Second || off > 30*time.Minute {
		t.Errorf("%s: it expires at %s; want in %s", x.Name, leaf.NotAfter, lifetime)
	}
	if usages := fmt.Sprint(x.Spec["usages"]); (usages == "[server auth]" || usages == "[client auth]") !=
		(len(leaf.ExtKeyUsage) == 1) {
		t.Errorf("%s: it has the usages %v for %s", x.Name, leaf.ExtKeyUsage, usages)
	}
	return a
}
