package certmanager

import (
	"crypto/rand"
	"crypto/x509"
	"encoding/base64"
	"fmt"
	"math/big"
	"net/url"
	"testing"
	"testing/synctest"
	"time"

	"sigs.k8s.io/yaml"

	"github.com/chancery-project/chancery/internal/text"
	"github.com/chancery-project/chancery/trust"
	"github.com/chancery-project/chancery/trust/pki/pkitest"
)

// fixture feeds an index the objects of the namespace shop. A Certificate's UID is its name.
type fixture struct {
	*index
	parser parser
	start  time.Time
}

func newFixture() *fixture { return &fixture{index: newIndex(), start: time.Now()} }

// expiry is that of the certificate of a revision.
func (f *fixture) expiry(revision int) time.Time {
	return f.start.Add(time.Duration(100+revision) * time.Hour)
}

func (f *fixture) certificate(name, group, status string) *certificateRecord {
	var o certificateObject
	pkitest.Must(0, yaml.Unmarshal(fmt.Appendf(nil, `{metadata: {namespace: shop, name: %[1]s, uid: %[1]s},
 spec: {issuerRef: {group: %s}}, status: {%s}}`, name, group, status), &o))
	return parseCertificate(&o)
}

// stored is the status of a Certificate whose Secret has a revision.
func (f *fixture) stored(revision int) string {
	return fmt.Sprintf("revision: %d, notAfter: %q", revision, text.Time(f.expiry(revision)))
}

const issuing = `conditions: [{type: Issuing, status: "True"}]`

func (f *fixture) request(owner, group string, revision int, status string) *Request {
	var o requestObject
	pkitest.Must(0, yaml.Unmarshal(fmt.Appendf(nil, `{metadata: {namespace: shop, name: %[1]s-%[2]d,
 annotations: {cert-manager.io/certificate-revision: "%[2]d"},
 ownerReferences: [{apiVersion: cert-manager.io/v1, kind: Certificate, name: %[1]s, uid: %[1]s, controller: true}]},
 spec: {issuerRef: {group: %[3]s}}, status: {%[4]s}}`, owner, revision, group, status), &o))
	return f.parser.request(&o)
}

// signed returns a request whose certificate has the revision as its serial.
func (f *fixture) signed(owner, group string, revision int) *Request {
	key := pkitest.NewKey()
	leaf := &x509.Certificate{
		SerialNumber: big.NewInt(int64(revision)), NotAfter: f.expiry(revision),
		KeyUsage: x509.KeyUsageDigitalSignature,
		URIs:     []*url.URL{{Scheme: "spiffe", Host: "cluster.local", Path: "/chancery/certificate/shop." + owner}},
	}
	leaf.Raw = pkitest.Must(x509.CreateCertificate(rand.Reader, leaf, leaf, key.Public(), key))
	return f.request(owner, group, revision, fmt.Sprintf(`certificate: %s, conditions: [{type: Ready, status: "True",
 lastTransitionTime: %q}]`, base64.StdEncoding.EncodeToString(trust.EncodeCertificates(leaf)), text.Time(time.Now())))
}

// expect compares the only Certificate with a summary.
func (f *fixture) expect(t *testing.T, want string) {
	t.Helper()
	got := "left out"
	for _, c := range f.list("shop", time.Now()) {
		got = []string{"unknown", "empty", "foreign", "issued"}[c.Content]
		if c.Secret != nil {
			got += " " + c.Secret.Serial.String()
		}
		if c.Next != nil {
			got += ", next " + c.Next.Serial.String()
		}
		if c.Issuing {
			got += ", issuing"
		}
		if c.Refusal != nil {
			got += fmt.Sprintf(", final %t: %.18s", c.Refusal.Final, c.Refusal.Message)
		}
	}
	if got != want {
		t.Errorf("got %q, want %q", got, want)
	}
}

func TestSecretIsKnownThroughARenewal(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		f := newFixture()
		f.putCertificate(f.certificate("web", IssuerGroup, issuing))
		f.putRequest(f.request("web", IssuerGroup, 1, ""))
		f.expect(t, "empty, issuing, final false: it is not approved")
		first := f.signed("web", IssuerGroup, 1)
		f.putRequest(first)
		f.expect(t, "empty, next 1, issuing")
		f.putCertificate(f.certificate("web", IssuerGroup, "revision: 1")) // notAfter follows later
		f.expect(t, "issued 1")
		f.putCertificate(f.certificate("web", IssuerGroup, f.stored(1)+", "+issuing))
		time.Sleep(time.Hour)

		// cert-manager deletes the request, and the watch lists again.
		f.dropRequest(first)
		f.replaceRequests([]*Request{f.request("web", IssuerGroup, 2,
			`conditions: [{type: Ready, status: "False", reason: Failed, message: "no\nname"}]`)})
		f.replaceCertificates([]*certificateRecord{f.certificate("web", IssuerGroup, f.stored(1))})
		f.expect(t, "issued 1, final true: no name")

		// A signed request that is never stored does not displace it.
		f.putRequest(f.signed("web", IssuerGroup, 2))
		f.replaceRequests(nil)
		f.expect(t, "issued 1")

		// The watch of requests is behind.
		f.putCertificate(f.certificate("web", IssuerGroup, f.stored(3)))
		f.expect(t, "unknown, issuing")
		time.Sleep(settleTime)
		f.expect(t, "unknown")
		f.putRequest(f.signed("web", IssuerGroup, 3))
		f.expect(t, "issued 3")

		// An older Secret is restored.
		time.Sleep(settleTime)
		f.putCertificate(f.certificate("web", IssuerGroup, `revision: 3, notAfter: "2000-01-02T00:00:00Z"`))
		f.expect(t, "unknown")

		f.replaceRequests(nil)
		f.replaceCertificates(nil)
		if n := len(f.certificates) + len(f.requests) + len(f.byRevision) + len(f.deleted); n > 0 {
			t.Errorf("the index keeps %+v", f.index)
		}
	})
}

func TestChangeOfIssuer(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		f := newFixture()
		f.putCertificate(f.certificate("web", group, f.stored(1)))
		f.putRequest(f.signed("web", group, 1))
		f.expect(t, "left out")
		f.putCertificate(f.certificate("web", IssuerGroup, f.stored(1)))
		f.expect(t, "foreign")
		f.putRequest(f.signed("web", IssuerGroup, 2))
		f.putCertificate(f.certificate("web", group, f.stored(2)))
		f.expect(t, "issued 2")
		f.putRequest(f.signed("web", group, 3))
		f.putCertificate(f.certificate("web", group, f.stored(3)))
		f.expect(t, "left out")
	})
}

// A Certificate that is restored from a backup has a Secret, and neither a revision nor a request.
func TestRestoredCertificateIsUnknown(t *testing.T) {
	f := newFixture()
	f.putCertificate(f.certificate("web", IssuerGroup, f.stored(0)))
	f.expect(t, "unknown")
}

func TestOwnerMustBeInTheSameNamespace(t *testing.T) {
	f := newFixture()
	c := f.certificate("web", IssuerGroup, issuing)
	f.putCertificate(c)
	forged := f.signed("web", IssuerGroup, 1)
	forged.Namespace = "other"
	forged.owner.namespace = "other"
	f.putRequest(forged)
	f.expect(t, "empty, issuing")
	if c.awaits(forged) {
		t.Error("the Certificate awaits another namespace's request")
	}
}

func TestQuotaNeverStopsARenewal(t *testing.T) {
	f := newFixture()
	for _, name := range []string{"a", "b", "c"} {
		f.putCertificate(f.certificate(name, IssuerGroup, issuing))
	}
	f.putCertificate(f.certificate("foreign", group, ""))
	f.putCertificate(f.certificate("z", IssuerGroup, f.stored(1)))
	f.putRequest(f.signed("z", IssuerGroup, 1))
	for quota, want := range map[int]string{1: "z", 2: "az", 3: "abz", 4: "abcz"} {
		got := ""
		for _, c := range f.list("shop", time.Now()) {
			if f.withinQuota(c, quota, time.Now()) {
				got += c.Name
			}
		}
		if got != want {
			t.Errorf("quota %d admits %q, want %q", quota, got, want)
		}
	}
}
