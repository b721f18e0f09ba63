package publishing

import (
	"crypto/ecdsa"
	"crypto/elliptic"
	"crypto/rand"
	"crypto/x509"
	"crypto/x509/pkix"
	"math/big"
	"strings"
	"testing"
	"time"

	"github.com/chancery-project/chancery/internal/server/siblings"
	"github.com/chancery-project/chancery/trust"
)

func must[T any](v T, err error) T {
	if err != nil {
		panic(err)
	}
	return v
}

type testCA struct {
	*x509.Certificate
	key *ecdsa.PrivateKey
}

func newCA(name string, parent *testCA) *testCA {
	c := &testCA{key: must(ecdsa.GenerateKey(elliptic.P256(), rand.Reader)), Certificate: &x509.Certificate{
		Subject: pkix.Name{CommonName: name}, NotBefore: time.Now().Add(-time.Hour),
		NotAfter: time.Now().Add(48 * time.Hour),
		IsCA:     true, BasicConstraintsValid: true, KeyUsage: x509.KeyUsageCertSign | x509.KeyUsageCRLSign,
	}}
	if parent == nil {
		parent = c
	}
	der := must(x509.CreateCertificate(rand.Reader, c.Certificate, parent.Certificate, c.key.Public(), parent.key))
	c.Certificate = must(x509.ParseCertificate(der))
	return c
}

func (c *testCA) crl(validFor time.Duration, entries int) []byte {
	l := &x509.RevocationList{Number: big.NewInt(1), ThisUpdate: c.NotBefore, NextUpdate: time.Now().Add(validFor)}
	for i := range entries {
		l.RevokedCertificateEntries = append(l.RevokedCertificateEntries,
			x509.RevocationListEntry{SerialNumber: big.NewInt(1<<62 + int64(i)), RevocationTime: c.NotBefore})
	}
	return must(x509.CreateRevocationList(rand.Reader, l, c.Certificate, c.key))
}

func TestCRLsForIstio(t *testing.T) {
	root, other := newCA("root", nil), newCA("other root", nil)
	issuer, namesake := newCA("issuer", root), newCA("issuer", root)
	ofRoot, ofIssuer := root.crl(time.Hour, 0), issuer.crl(time.Hour, 1)
	for name, tc := range map[string]struct {
		crls              [][]byte
		moreRoots         []*x509.Certificate
		off               bool
		sidecars, ztunnel int // CRLs
		problem           string
	}{
		"none":             {},
		"complete":         {crls: [][]byte{ofIssuer, ofRoot}, sidecars: 2, ztunnel: 2},
		"sidecars are off": {crls: [][]byte{ofIssuer, ofRoot}, off: true, ztunnel: 2},
		"no root CRL":      {crls: [][]byte{ofIssuer}, ztunnel: 1, problem: `no CRL of "CN=root"`},
		"another root": {crls: [][]byte{ofIssuer, ofRoot}, moreRoots: []*x509.Certificate{other.Certificate},
			ztunnel: 2, problem: `no CRL of "CN=other root"`},
		"about to expire": {crls: [][]byte{ofIssuer, root.crl(5*time.Minute, 0)}, ztunnel: 2, problem: "expires at"},
		"one name twice": {crls: [][]byte{ofIssuer, namesake.crl(time.Hour, 0), ofRoot}, sidecars: 3,
			problem: "ztunnel does not enforce"},
		"too large": {crls: [][]byte{issuer.crl(time.Hour, 30_000), ofRoot}, problem: "do not fit"},
	} {
		b := must(trust.NewBundle(must(trust.ParseDomain("cluster.local")), 7, append(tc.moreRoots, root.Certificate)))
		s := crlSource{sidecars: !tc.off, margin: 6 * time.Minute, read: func() (*trust.Bundle, siblings.Lists) {
			return b, siblings.Lists{CRLs: tc.crls, Issuers: [][]byte{issuer.Raw}}
		}}
		got := s.current()
		sidecars, ztunnel := strings.Count(got.Sidecars, "BEGIN X509 CRL"), strings.Count(got.Ztunnel, "BEGIN X509 CRL")
		if sidecars != tc.sidecars || ztunnel != tc.ztunnel || got.Generation != 7 {
			t.Errorf("%s: %d CRLs for sidecars and %d for ztunnel, of generation %d", name, sidecars, ztunnel,
				got.Generation)
		}
		if (got.Problem == "") != (tc.problem == "") || !strings.Contains(got.Problem, tc.problem) {
			t.Errorf("%s: the problem is %q, want %q", name, got.Problem, tc.problem)
		}
	}
}

func TestSidecarsGetTheRootsCRL(t *testing.T) {
	root, external := newCA("root", nil), newCA("external root", nil)
	issuer := newCA("issuer", root)
	ofRoot, empty, revoking := root.crl(time.Hour, 0), issuer.crl(time.Hour, 0), issuer.crl(time.Hour, 1)
	for name, tc := range map[string]struct {
		crls, roots       [][]byte
		moreRoots         []*x509.Certificate
		shared, asked     bool
		sidecars, ztunnel int // CRLs
		onRevocation      bool
	}{
		"revoking":               {crls: [][]byte{revoking}, roots: [][]byte{ofRoot}, sidecars: 2, ztunnel: 2},
		"nothing is revoked":     {crls: [][]byte{empty}, roots: [][]byte{ofRoot}, ztunnel: 1, onRevocation: true},
		"the same, on request":   {crls: [][]byte{empty}, roots: [][]byte{ofRoot}, asked: true, sidecars: 2, ztunnel: 2},
		"no issuer has a CRL":    {roots: [][]byte{ofRoot}},
		"the root's key is away": {crls: [][]byte{revoking}, ztunnel: 1},
		"about to expire":        {crls: [][]byte{revoking}, roots: [][]byte{root.crl(time.Minute, 0)}, ztunnel: 1},
		"with other CAs":         {crls: [][]byte{revoking}, roots: [][]byte{ofRoot}, shared: true, ztunnel: 1},
		"a second root without a CRL": {crls: [][]byte{revoking}, roots: [][]byte{ofRoot}, ztunnel: 1,
			moreRoots: []*x509.Certificate{external.Certificate}},
		"a sibling supplies it too": {crls: [][]byte{revoking, root.crl(time.Hour, 1)}, roots: [][]byte{ofRoot},
			shared: true, asked: true, sidecars: 2, ztunnel: 2},
	} {
		b := must(trust.NewBundle(must(trust.ParseDomain("cluster.local")), 7, append(tc.moreRoots, root.Certificate)))
		s := crlSource{
			sidecars: tc.asked, margin: 6 * time.Minute,
			readRoots: func() ([][]byte, bool) { return tc.roots, !tc.shared },
			read: func() (*trust.Bundle, siblings.Lists) {
				return b, siblings.Lists{CRLs: tc.crls, Issuers: [][]byte{issuer.Raw}}
			},
		}
		got := s.current()
		sidecars, ztunnel := strings.Count(got.Sidecars, "BEGIN X509 CRL"), strings.Count(got.Ztunnel, "BEGIN X509 CRL")
		if sidecars != tc.sidecars || ztunnel != tc.ztunnel || got.SidecarsOnRevocation != tc.onRevocation ||
			got.Problem != "" {
			t.Errorf("%s: %d CRLs for sidecars and %d for ztunnel; on revocation: %t; problem: %q", name, sidecars,
				ztunnel, got.SidecarsOnRevocation, got.Problem)
		}
	}
}
