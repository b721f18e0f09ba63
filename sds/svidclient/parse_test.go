package svidclient

import (
	"crypto/x509"
	"fmt"
	"net/url"
	"strings"
	"testing"

	"github.com/spiffe/go-spiffe/v2/proto/spiffe/workload"

	"github.com/chancery-project/chancery/trust/pki/pkitest"
)

func TestParse(t *testing.T) {
	root := pkitest.New(t, "root", nil)
	svid := func(path, hint string) *workload.X509SVID {
		id := &url.URL{Scheme: "spiffe", Host: "example.org", Path: path}
		leaf := pkitest.New(t, "leaf", root, func(s *pkitest.Spec) {
			s.IsCA = false
			s.KeyUsage = x509.KeyUsageDigitalSignature
			s.URIs = []*url.URL{id}
		})
		return &workload.X509SVID{
			SpiffeId: id.String(), Hint: hint, X509Svid: leaf.Cert.Raw, Bundle: root.Cert.Raw,
			X509SvidKey: pkitest.Must(x509.MarshalPKCS8PrivateKey(leaf.Key)),
		}
	}
	type response = workload.X509SVIDResponse
	valid := func() *response {
		return &response{
			Svids:            []*workload.X509SVID{svid("/a", "x"), svid("/b", "x"), svid("/c", ""), svid("/d", "")},
			FederatedBundles: map[string][]byte{"spiffe://b.org": root.Cert.Raw},
		}
	}
	got := pkitest.Must(parse(valid()))
	if len(got.SVIDs) != 3 || got.SVIDs[0].ID.Path() != "/a" || got.Bundles.Len() != 2 {
		t.Errorf("got %d SVIDs, first %s, and %d bundles", len(got.SVIDs), got.SVIDs[0].ID, got.Bundles.Len())
	}
	for want, spoil := range map[string]func(*response){
		"has no SVID":            func(r *response) { r.Svids = nil },
		"has no certificate":     func(r *response) { r.Svids[0].X509Svid = nil },
		"invalid SVID":           func(r *response) { r.Svids[0].X509Svid = root.Cert.Raw },
		"parsing its key":        func(r *response) { r.Svids[0].X509SvidKey = nil },
		"does not match":         func(r *response) { r.Svids[0].X509SvidKey = r.Svids[1].X509SvidKey },
		"invalid roots of b.org": func(r *response) { r.FederatedBundles["spiffe://b.org"] = []byte("x") },
		"invalid trust domain":   func(r *response) { r.FederatedBundles["A B"] = nil },
	} {
		r := valid()
		spoil(r)
		if _, err := parse(r); !strings.Contains(fmt.Sprint(err), want) {
			t.Errorf("got %v; want %q", err, want)
		}
	}
}
