package siblings

import (
	"crypto/ed25519"
	"crypto/rand"
	"crypto/x509"
	"crypto/x509/pkix"
	"fmt"
	"log/slog"
	"math/big"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/chancery-project/chancery/trust"
	"github.com/chancery-project/chancery/trust/pki/pkitest"
)

func must[T any](v T, err error) T { return pkitest.Must(v, err) }

type crlSigner struct {
	cert *x509.Certificate
	key  ed25519.PrivateKey
}

func newCA(name string, parent *crlSigner) *crlSigner {
	_, key, _ := ed25519.GenerateKey(nil)
	c := &crlSigner{key: key, cert: &x509.Certificate{
		Subject: pkix.Name{CommonName: name}, NotBefore: time.Now().Add(-time.Hour), NotAfter: time.Now().Add(48 * time.Hour),
		IsCA: true, BasicConstraintsValid: true, KeyUsage: x509.KeyUsageCertSign | x509.KeyUsageCRLSign,
	}}
	if parent == nil {
		parent = c
	}
	c.cert = pkitest.Sign(c.cert, parent.cert, key.Public(), parent.key)
	return c
}

// lists returns a CRL that is valid for an hour.
func (c *crlSigner) lists(number int64, revoked ...int64) Lists {
	crl := &x509.RevocationList{
		Number: big.NewInt(number), ThisUpdate: time.Now().Add(-time.Minute), NextUpdate: time.Now().Add(time.Hour),
	}
	for _, serial := range revoked {
		crl.RevokedCertificateEntries = append(crl.RevokedCertificateEntries,
			x509.RevocationListEntry{SerialNumber: big.NewInt(serial), RevocationTime: crl.ThisUpdate})
	}
	return Lists{[][]byte{must(x509.CreateRevocationList(rand.Reader, crl, c.cert, c.key))}, [][]byte{c.cert.Raw}}
}

func join(a, b Lists) Lists {
	return Lists{slices.Concat(a.CRLs, b.CRLs), slices.Concat(a.Issuers, b.Issuers)}
}

type siblingCAs struct {
	root, own, east *crlSigner
	bundle          *trust.Bundle
	env             Env
	file            Config
}

func newSiblingCAs(t *testing.T) *siblingCAs {
	w := &siblingCAs{root: newCA("root", nil)}
	w.own = newCA("own", w.root)
	w.east = newCA("east", w.root)
	w.bundle = must(trust.NewBundle(must(trust.ParseDomain("td")), 1, []*x509.Certificate{w.root.cert}))
	w.env = Env{t.TempDir(), w, slog.New(slog.DiscardHandler)}
	w.file = Config{Name: "east", Files: []string{filepath.Join(t.TempDir(), "east.pem")}}
	return w
}

// write replaces the sibling's file and has s read it.
func (w *siblingCAs) write(t *testing.T, s *Set, l Lists) {
	t.Helper()
	if err := os.WriteFile(w.file.Files[0], l.encode(), 0o600); err != nil {
		t.Fatal(err)
	}
	s.sources[0].poll(t.Context())
}

func expect(t *testing.T, what string, s *Selection, crls int, says string) {
	t.Helper()
	said := strings.Join(slices.Concat(s.Disabled, s.Missing, s.Stale), "\n")
	for _, l := range s.Lost {
		said += "lost: " + l.Why
	}
	if len(s.CRLs) != crls || !strings.Contains(said, says) || (says == "" && said != "") {
		t.Errorf("%s: %d CRLs and %q; want %d and %q", what, len(s.CRLs), said, crls, says)
	}
}

func TestSelectByTopology(t *testing.T) {
	w := newSiblingCAs(t)
	empty := w.own.lists(1)
	revoking := w.own.lists(2, 7)
	external := Topology{ExternalRoot: true}
	downstream := Topology{Downstream: []string{"spiffe://td/edge"}}
	for name, tc := range map[string]struct {
		siblings []Config
		own      Lists
		topology Topology
		crls     int
		says     string
	}{
		"own root":                       {nil, empty, Topology{}, 1, ""},
		"external root, nothing revoked": {nil, empty, external, 0, ""},
		"external root":                  {nil, revoking, external, 1, ""},
		"undeclared downstream server":   {nil, revoking, downstream, 0, "spiffe://td/edge is not declared"},
		"SPIRE":                          {nil, revoking, Topology{SPIRE: true}, 0, "SPIRE"},
		"CA without CRLs":                {[]Config{{Name: "istiod", NoCRL: true}}, revoking, external, 0, "noCRL"},
		"not loaded":                     {[]Config{w.file}, revoking, external, 0, "not been loaded"},
	} {
		s := Open(tc.siblings, w.env).Select(tc.own, w.bundle, tc.topology, time.Now())
		expect(t, name, s, tc.crls, tc.says)
		if s.Equal(&tc.own) == s.Files.Equal(&tc.own) {
			t.Errorf("%s: %d CRLs for proxies, and %d only for files", name, len(s.CRLs), len(s.Files.CRLs))
		}
	}
}

func TestALargeHierarchyKeepsItsCRLsBesideASibling(t *testing.T) {
	w := newSiblingCAs(t)
	own := w.own.lists(1, 7)
	for i := range trust.MaxCRLs {
		own = join(own, newCA(fmt.Sprint("cluster ", i), w.root).lists(1))
	}
	s := Open([]Config{w.file}, w.env)
	w.write(t, s, w.east.lists(1))
	selected := s.Select(own, w.bundle, Topology{ExternalRoot: true, Hierarchy: true}, time.Now())
	if expect(t, "a hierarchy", selected, trust.MaxCRLs+2, ""); !selected.All.Equal(&selected.Lists) {
		t.Errorf("the other clusters get %d CRLs", len(selected.All.CRLs))
	}
}

func TestLastGoodCRLs(t *testing.T) {
	w := newSiblingCAs(t)
	s := Open([]Config{w.file}, w.env)
	own := w.own.lists(1)
	at := func(d time.Duration) *Selection {
		return s.Select(own, w.bundle, Topology{Downstream: []string{"east"}}, time.Now().Add(d))
	}
	w.write(t, s, w.east.lists(4))
	expect(t, "nothing revoked", at(0), 0, "")
	if n := len(at(0).Files.CRLs); n != 2 {
		t.Errorf("files get %d CRLs, and need the sibling's too", n)
	}
	w.write(t, s, w.east.lists(5, 7))
	expect(t, "revoked in east", at(0), 2, "")
	leaf := &x509.Certificate{SerialNumber: big.NewInt(7), RawIssuer: w.east.cert.RawSubject}
	for says, bad := range map[string]Lists{
		"no CRL in":                        {Issuers: w.east.lists(6).Issuers},
		"not among the":                    {CRLs: w.east.lists(6).CRLs},
		"unknown authority":                newCA("stranger", newCA("other root", nil)).lists(6),
		"lower than the previous number 5": w.east.lists(4),
	} {
		w.write(t, s, bad)
		expect(t, "bad file", at(0), 2, says)
	}
	s = Open([]Config{w.file}, w.env)
	expect(t, "after a restart", at(0), 2, "")
	expect(t, "close to its next update", at(59*time.Minute), 1, "due for its next update")
	expect(t, "its issuer has expired", at(49*time.Hour), 0, "lost")
	if !at(0).Revoked(leaf) || !at(2*time.Hour).Revoked(leaf) {
		t.Error("the sibling's revoked certificate may renew itself here")
	}
	own = Lists{}
	expect(t, "no CRL of our own", at(0), 0, "")
	own = w.east.lists(9, 8)
	expect(t, "one issuer in both clusters", at(0), 1, "shares issuer")
	w.bundle = must(trust.NewBundle(w.bundle.Domain(), 2, []*x509.Certificate{newCA("next root", nil).cert}))
	expect(t, "its root is gone", at(0), 0, "unknown authority")
}

func TestOwnCRLsOutlastASibling(t *testing.T) {
	w := newSiblingCAs(t)
	s := withServer(w)
	own := w.own.lists(1, 7)
	lists := w.east.lists(1)
	at := func(d time.Duration) *Selection { return s.Select(own, w.bundle, Topology{}, time.Now().Add(d)) }
	expect(t, "never reached", at(0), 1, "lost: they have not been loaded")
	s.sources[0].state.Store(newState(&lists))
	expect(t, "reached", at(0), 2, "")
	expect(t, "its CRL has expired", at(2*time.Hour), 1, "due for its next update")
	expect(t, "its issuer has expired", at(49*time.Hour), 1, "lost")
	if at(2 * time.Hour).Lost[0].Expired || !at(49 * time.Hour).Lost[0].Expired {
		t.Error("the sibling has valid leaves until its issuer expires")
	}
	s.sources[0].state.Store(&state{err: errNoCRLs})
	expect(t, "it answers, and has no CRLs", at(0), 0, "its server has no CRLs")
}

func TestSiblingWithAnotherRootToo(t *testing.T) {
	w := newSiblingCAs(t)
	l := join(w.east.lists(1), newCA("next", newCA("next root", nil)).lists(1))
	if crls, err := l.current(w.bundle, true, time.Now()); err != nil || len(crls) != 1 {
		t.Errorf("%d CRLs, %v; want the one under our root", len(crls), err)
	}
}

// Before a rotation, an admin supplies the next root's CRL. That must not lift the revocations meanwhile.
func TestAnEntryForAFutureRootKeepsTheProxiesCRLs(t *testing.T) {
	w := newSiblingCAs(t)
	next := newCA("next root", nil)
	s := Open([]Config{w.file}, w.env)
	selected := func() *Selection { return s.Select(w.own.lists(1, 7), w.bundle, Topology{}, time.Now()) }
	w.write(t, s, Lists{CRLs: w.east.lists(1).CRLs, Issuers: [][]byte{next.cert.Raw}})
	expect(t, "a real sibling without its certificate", selected(), 0, "has no usable CRLs")
	w.write(t, s, join(next.lists(1), newCA("between", next).lists(1)))
	expect(t, "before the rotation", selected(), 1, "")
	w.bundle = must(trust.NewBundle(w.bundle.Domain(), 2, []*x509.Certificate{w.root.cert, next.cert}))
	s.sources[0].poll(t.Context())
	expect(t, "once the root is trusted", selected(), 3, "")
}

func TestChecksForIstio(t *testing.T) {
	w := newSiblingCAs(t)
	own := w.own.lists(1)
	withRoot := join(own, w.root.lists(1))
	sameName := join(own, newCA("own", w.root).lists(1))
	if own.CheckFullChain() == nil || withRoot.CheckFullChain() != nil {
		t.Errorf("without the root's CRL: %v; with it: %v", own.CheckFullChain(), withRoot.CheckFullChain())
	}
	if sameName.CheckRustls() == nil || withRoot.CheckRustls() != nil {
		t.Errorf("one name: %v; two names: %v", sameName.CheckRustls(), withRoot.CheckRustls())
	}
}

func TestCheck(t *testing.T) {
	ok := Config{Name: "a", Server: "east.test:8443"}
	for want, c := range map[string]Config{
		"name is missing": {NoCRL: true},
		"listed twice":    ok,
		"exactly one":     {Name: "b", NoCRL: true, Files: []string{"f"}},
		"host:port":       {Name: "b", Server: "https://east.test:8443"},
	} {
		if err := Check([]Config{ok, c}); err == nil || !strings.Contains(err.Error(), want) {
			t.Errorf("got %v, want %q", err, want)
		}
	}
}

func (w *siblingCAs) Bundle() (*trust.Bundle, error) { return w.bundle, nil }
