package ca

import (
	"crypto/x509"
	"crypto/x509/pkix"
	"encoding/asn1"
	"errors"
	"net/netip"
	"slices"
	"strings"
	"testing"

	"github.com/chancery-project/chancery/ca/lint"
	"github.com/chancery-project/chancery/ca/tbs"
)

func TestWorkloadNames(t *testing.T) {
	plain := profile(t, ProfileConfig{})
	named := plain.WithNames()
	free := constrainedIssuer(t, P256, x509.Certificate{})
	bound := constrainedIssuer(t, P256, x509.Certificate{
		PermittedDNSDomains: []string{"example.org"}, ExcludedDNSDomains: []string{"secret.example.org"},
	})
	type subtree struct{ Base asn1.RawValue }
	constraints, err := asn1.Marshal(struct {
		Permitted []subtree `asn1:"tag:0"`
	}{[]subtree{{asn1.RawValue{Class: asn1.ClassContextSpecific, Tag: 4, IsCompound: true, Bytes: tbs.Name("root")}}}})
	if err != nil {
		t.Fatal(err)
	}
	directory := constrainedIssuer(t, P256, x509.Certificate{
		ExtraExtensions: []pkix.Extension{{Id: asn1.ObjectIdentifier{2, 5, 29, 30}, Value: constraints}},
	})
	long := strings.Repeat("a", 60) + ".example.org"
	const refused = "refused"
	for _, c := range []struct {
		issuer          *Issuer
		profile         *Profile
		dns, name, want string // want is the subject
	}{
		{free, named, "", "", ""}, {free, named, "db.example.org db", "", "CN=db.example.org"},
		{free, named, long + " *.example.org", "", "CN=*.example.org"}, {free, named, long, "", ""},
		{free, named, "db.example.org", "App_1", "CN=App_1"}, {free, named, "", "app", "CN=app"},
		{free, named, "DB.example.org", "", refused}, {free, named, "", "10.0.0.1", refused},
		{free, named, "", "spiffe:ns:c:sa:b", refused},
		{free, plain, "db.example.org", "", refused}, {free, plain, "", "app", refused},
		{bound, named, "db.example.org", "app", "CN=app"}, {bound, named, "db.example.com", "", refused},
		{bound, named, "*.example.org", "", refused}, {bound, named, "", "db.example.com", refused},
		{directory, named, "db.example.org", "", ""}, {directory, named, "", "app", refused},
	} {
		r := Request{
			ID: id(t, "spiffe://cluster.local/ns/a/sa/b"), PublicKey: publicKey(t, P256),
			DNSNames: strings.Fields(c.dns), CommonName: c.name,
		}
		leaf, err := issue(t, c.issuer, c.profile, r)
		if err != nil {
			if c.want != refused || !errors.Is(err, ErrName) {
				t.Errorf("%q, %q: %v", c.dns, c.name, err)
			}
			continue
		}
		if leaf.Subject.String() != c.want || !slices.Equal(leaf.DNSNames, r.DNSNames) {
			t.Errorf("%q, %q: got %q, %q; want %q", c.dns, c.name, leaf.DNSNames, leaf.Subject, c.want)
		}
		if err := lint.ZlintCertificate(leaf.Raw); err != nil {
			t.Errorf("%q, %q: %v", c.dns, c.name, err)
		}
	}
	const derived = "CN=spiffe:ns:a:sa:b"
	for _, c := range []struct {
		issuer          *Issuer
		profile         *Profile
		dns, name, want string
	}{
		{free, plain, "", "", derived}, {free, named, "db.example.org", "", derived}, {bound, plain, "", "", derived},
		{free, named, "", "app", "CN=app"}, {directory, plain, "", "", ""},
	} {
		leaf, err := issue(t, c.issuer, c.profile, Request{
			ID: id(t, "spiffe://cluster.local/ns/a/sa/b"), PublicKey: publicKey(t, P256),
			DNSNames: strings.Fields(c.dns), CommonName: c.name, DeriveName: true,
		})
		if err != nil {
			t.Fatal(err)
		}
		if err := lint.ZlintCertificate(leaf.Raw); err != nil || leaf.Subject.String() != c.want {
			t.Errorf("derived, with %q and %q: got %q, %v; want %q", c.dns, c.name, leaf.Subject, err, c.want)
		}
	}
	if _, err := issue(t, free, named, Request{
		ID: id(t, "spiffe://cluster.local/ns/a/sa/b"), PublicKey: publicKey(t, P256),
		IPs: []netip.Addr{netip.MustParseAddr("192.0.2.1")},
	}); !errors.Is(err, ErrName) {
		t.Errorf("an IP address: got %v", err)
	}
	leaf, err := issue(t, free, ServerProfile(), Request{
		ID: id(t, "spiffe://cluster.local/chancery/server"), PublicKey: publicKey(t, P256), DNSNames: []string{"ca"},
	})
	if err != nil || !slices.Equal(leaf.RawSubject, tbs.EmptyName) {
		t.Errorf("the server's certificate must keep its empty subject: %v", err)
	}
}
