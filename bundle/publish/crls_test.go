package publish

import (
	"crypto/ecdsa"
	"crypto/rand"
	"crypto/x509"
	"crypto/x509/pkix"
	"math/big"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/chancery-project/chancery/bundle/distribute"
	"github.com/chancery-project/chancery/bundle/siblings"
	"github.com/chancery-project/chancery/trust"
	"github.com/chancery-project/chancery/trust/pki"
	"github.com/chancery-project/chancery/trust/pki/pkitest"
)

func must[T any](v T, err error) T { return pkitest.Must(v, err) }

type crlSigner struct {
	*x509.Certificate
	key *ecdsa.PrivateKey
}

func newCA(name string, parent *crlSigner) *crlSigner {
	c := &crlSigner{key: pkitest.NewKey(), Certificate: &x509.Certificate{
		Subject: pkix.Name{CommonName: name}, NotBefore: time.Now().Add(-time.Hour),
		NotAfter: time.Now().Add(48 * time.Hour),
		IsCA:     true, BasicConstraintsValid: true, KeyUsage: x509.KeyUsageCertSign | x509.KeyUsageCRLSign,
	}}
	if parent == nil {
		parent = c
	}
	c.Certificate = pkitest.Sign(c.Certificate, parent.Certificate, c.key.Public(), parent.key)
	return c
}

func (c *crlSigner) crl(validFor time.Duration, entries int) []byte {
	l := &x509.RevocationList{Number: big.NewInt(1), ThisUpdate: c.NotBefore, NextUpdate: time.Now().Add(validFor)}
	for i := range entries {
		l.RevokedCertificateEntries = append(l.RevokedCertificateEntries,
			x509.RevocationListEntry{SerialNumber: big.NewInt(1<<62 + int64(i)), RevocationTime: c.NotBefore})
	}
	return must(x509.CreateRevocationList(rand.Reader, l, c.Certificate, c.key))
}

func TestCRLsForIstio(t *testing.T) {
	root := newCA("root", nil)
	other := newCA("other root", nil)
	issuer := newCA("issuer", root)
	namesake := newCA("issuer", root)
	ofRoot := root.crl(time.Hour, 0)
	ofIssuer := issuer.crl(time.Hour, 1)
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
		config := IstioConfig{SidecarCRLs: !tc.off, NoSidecarCRLs: tc.off}
		got := sourceOf(config, &distribute.IstioCRLs{
			Bundle: b, Lists: siblings.Lists{CRLs: tc.crls, Issuers: [][]byte{issuer.Raw}},
		}).Current()
		sidecars := strings.Count(got.Sidecars, "BEGIN X509 CRL")
		ztunnel := strings.Count(got.Ztunnel, "BEGIN X509 CRL")
		if sidecars != tc.sidecars || ztunnel != tc.ztunnel || got.Generation != 7 {
			t.Errorf("%s: %d CRLs for sidecars and %d for ztunnel, of generation %d", name, sidecars, ztunnel,
				got.Generation)
		}
		if (got.Problem == "") != (tc.problem == "") || !strings.Contains(got.Problem, tc.problem) {
			t.Errorf("%s: the problem is %q, want %q", name, got.Problem, tc.problem)
		}
	}
}

func sourceOf(c IstioConfig, in *distribute.IstioCRLs) *CRLSource {
	return NewCRLSource(c, func() distribute.IstioCRLs { return *in }, func() bool { return true }, 3*time.Minute)
}

func TestSidecarsGetTheRootsCRL(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		root := newCA("root", nil)
		external := newCA("external root", nil)
		issuer := newCA("issuer", root)
		ofRoot := [][]byte{root.crl(time.Hour, 0)}
		empty := [][]byte{issuer.crl(time.Hour, 0)}
		revoking := [][]byte{issuer.crl(time.Hour, 1)}
		for name, tc := range map[string]struct {
			crls, roots        [][]byte
			moreRoots          []*x509.Certificate
			gaps               []string
			idle, asked, plain bool // plain: there is no ca-crl.pem
			sidecars, ztunnel  int  // CRLs
			why                string
		}{
			"revoking":               {crls: revoking, roots: ofRoot, sidecars: 2, ztunnel: 2},
			"by default":             {crls: revoking, roots: ofRoot, plain: true, ztunnel: 1, why: "sidecarCRLs is not set"},
			"only on request":        {crls: revoking, roots: ofRoot, plain: true, asked: true, sidecars: 2, ztunnel: 2},
			"nothing is revoked":     {crls: empty, roots: ofRoot, ztunnel: 1},
			"the same, on request":   {crls: empty, roots: ofRoot, asked: true, sidecars: 2, ztunnel: 2},
			"the same, in a fleet":   {crls: empty, roots: ofRoot, asked: true, idle: true},
			"no issuer has a CRL":    {roots: ofRoot, why: "signs none"},
			"the root's key is away": {crls: revoking, ztunnel: 1, why: `no CRL of "CN=root"`},
			"about to expire":        {crls: revoking, roots: [][]byte{root.crl(time.Minute, 0)}, ztunnel: 1, why: "expires"},
			"a CA may be missing":    {crls: revoking, roots: ofRoot, gaps: []string{"west"}, ztunnel: 1, why: "west"},
			"that, on request":       {crls: revoking, roots: ofRoot, gaps: []string{"west"}, asked: true, sidecars: 2, ztunnel: 2},
			"a second root without a CRL": {crls: revoking, roots: ofRoot, ztunnel: 1,
				moreRoots: []*x509.Certificate{external.Certificate}, why: "external root"},
			"a sibling supplies it too": {crls: [][]byte{revoking[0], root.crl(time.Hour, 1)}, roots: ofRoot,
				sidecars: 2, ztunnel: 2},
		} {
			b := must(trust.NewBundle(must(trust.ParseDomain("cluster.local")), 7, append(tc.moreRoots, root.Certificate)))
			s := sourceOf(IstioConfig{SidecarCRLs: tc.asked}, &distribute.IstioCRLs{
				Bundle: b, Lists: siblings.Lists{CRLs: tc.crls, Issuers: [][]byte{issuer.Raw}}, Roots: tc.roots,
				Gaps: tc.gaps, Idle: tc.idle, Adopted: !tc.plain,
			})
			s.Current()
			time.Sleep(gapGrace)
			got := s.Current()
			why := s.Unenforced()
			sidecars := strings.Count(got.Sidecars, "BEGIN X509 CRL")
			ztunnel := strings.Count(got.Ztunnel, "BEGIN X509 CRL")
			if sidecars != tc.sidecars || ztunnel != tc.ztunnel || got.SidecarsOnRevocation != (sidecars == 0 && why == "") ||
				got.Problem != "" || (why == "") != (tc.why == "") || !strings.Contains(why, tc.why) {
				t.Errorf("%s: %d CRLs for sidecars and %d for ztunnel; on revocation: %t; problem: %q; reason: %q", name,
					sidecars, ztunnel, got.SidecarsOnRevocation, got.Problem, why)
			}
		}
	})
}

func TestOnlySidecarsWithCRLsHoldANewIssuer(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		root := newCA("root", nil)
		in := &distribute.IstioCRLs{
			Bundle: must(trust.NewBundle(must(trust.ParseDomain("cluster.local")), 1, []*x509.Certificate{root.Certificate})),
			Roots:  [][]byte{root.crl(time.Hour, 0)}, Adopted: true,
		}
		s := sourceOf(IstioConfig{}, in)
		add := func(name string, entries int) {
			in.Lists.CRLs = append(in.Lists.CRLs, newCA(name, root).crl(time.Hour, entries))
		}
		expect := func(when string, published, loading bool) {
			t.Helper()
			if got := s.Current().Sidecars != ""; got != published || s.Loading() != loading {
				t.Fatalf("%s: published: %t; loading: %t", when, got, s.Loading())
			}
		}
		add("first", 0)
		expect("at the start", false, false)
		add("second", 1)
		expect("the first set has every issuer", true, false)
		before := s.Current().Epoch
		add("third", 0)
		expect("a new issuer", true, true)
		time.Sleep(10 * time.Minute)
		s.Delivered(before)
		expect("the ConfigMaps were not written", true, true)
		s.Delivered(s.Current().Epoch)
		expect("delivered", true, false)
		if !sourceOf(IstioConfig{}, in).Loading() {
			t.Error("a new process does not know what its predecessor has published")
		}

		in.Gaps = []string{"west"}
		expect("a gap begins", true, true)
		time.Sleep(gapGrace / 2)
		in.Gaps = nil
		expect("a short gap", true, false)
		in.Gaps = []string{"west"}
		s.Current()
		time.Sleep(gapGrace)
		expect("pods still have the withdrawn set", false, true)
		s.Delivered(s.Current().Epoch)
		expect("withdrawn", false, false)

		in.Adopted = false
		if s = sourceOf(IstioConfig{}, in); s.Current() == nil || s.Loading() {
			t.Error("by default, a gap delays the ConfigMaps or a new issuer")
		}
	})
}

func TestAnAbandonedRootNeedsNoCRLForSidecars(t *testing.T) {
	root := newCA("root", nil)
	abandoned := newCA("abandoned root", root)
	issuer := newCA("issuer", abandoned)
	for want, ids := range map[int][]string{0: nil, 2: {pki.ID(abandoned.Certificate)}} {
		got := sourceOf(IstioConfig{SidecarCRLs: true}, &distribute.IstioCRLs{
			Bundle: must(trust.NewBundle(must(trust.ParseDomain("cluster.local")), 1, []*x509.Certificate{root.Certificate})),
			Lists:  siblings.Lists{CRLs: [][]byte{issuer.crl(time.Hour, 1)}, Issuers: [][]byte{issuer.Raw, abandoned.Raw}},
			Roots:  [][]byte{root.crl(time.Hour, 0)}, Abandoned: ids,
		}).Current()
		if n := strings.Count(got.Sidecars, "BEGIN X509 CRL"); n != want {
			t.Errorf("abandoned %v: %d CRLs, want %d", ids, n, want)
		}
	}
}
