package siblings

import (
	"crypto/rand"
	"crypto/x509"
	"encoding/pem"
	"math/big"
	"os"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/chancery-project/chancery/ca/document"
	"github.com/chancery-project/chancery/trust"
)

// revoking returns a CRL without its issuer's certificate, as Istio's file has it.
func (c *crlSigner) revoking(number int64, valid time.Duration, revoked ...*crlSigner) Lists {
	crl := &x509.RevocationList{
		Number: big.NewInt(number), ThisUpdate: time.Now().Add(-2 * time.Hour), NextUpdate: time.Now().Add(valid),
	}
	for _, r := range revoked {
		crl.RevokedCertificateEntries = append(crl.RevokedCertificateEntries,
			x509.RevocationListEntry{SerialNumber: r.cert.SerialNumber, RevocationTime: crl.ThisUpdate})
	}
	return Lists{CRLs: [][]byte{must(x509.CreateRevocationList(rand.Reader, crl, c.cert, c.key))}}
}

func (w *siblingCAs) adopt(t *testing.T, declared bool, text []byte, siblings ...Config) *Set {
	s := Open(siblings, w.env)
	s.Declare(declared)
	s.Adopt(w.env.Dir + "/ca-crl.pem")
	w.rewrite(t, s, text)
	return s
}

func (w *siblingCAs) rewrite(t *testing.T, s *Set, text []byte) {
	if err := os.WriteFile(s.adopted.Files[0], text, 0o600); err != nil {
		t.Fatal(err)
	}
	s.adopted.poll(t.Context())
}

func fileOf(parts ...Lists) (text []byte) {
	for _, l := range parts {
		text = append(text, l.encode()...)
	}
	return text
}

// expectFile checks how many CRLs proxies and files get, and the finding.
func expectFile(t *testing.T, what string, s *Selection, proxies, files int, says string) {
	t.Helper()
	said := strings.Join(s.FileProblems(), "; ")
	saysIt := strings.Contains(said, says) && (says == "") == (said == "")
	if len(s.CRLs) != proxies || len(s.All.CRLs) != files || !saysIt {
		t.Errorf("%s: %d CRLs for proxies, %d for files, and %q; want %d, %d and %q",
			what, len(s.CRLs), len(s.All.CRLs), said, proxies, files, says)
	}
}

var underExternalRoot = Topology{ExternalRoot: true}

func TestAdoptedFile(t *testing.T) {
	w := newSiblingCAs(t)
	west := newCA("west", w.root)
	own := w.own.lists(1)
	ofOwn := w.own.revoking(9, time.Hour)
	ofRoot := w.root.revoking(2, time.Hour, west)
	certificate := func(c *crlSigner) Lists { return Lists{Issuers: [][]byte{c.cert.Raw}} }
	expired := w.east.revoking(1, -time.Hour)
	below := newCA("below west", west)
	windows := []byte("\ufeff" + strings.ReplaceAll(string(fileOf(ofRoot)), "\n", "\r\n"))
	ofEast := w.east.revoking(1, time.Hour)
	forged := newCA("root", nil).revoking(3, time.Hour, west)
	for name, c := range map[string]struct {
		file           []byte
		undeclared     bool
		proxies, files int
		says           string
	}{
		"blank":                       {[]byte("\r\n"), true, 0, 1, ""},
		"damaged":                     {[]byte("-----BEGIN X509 CRL-----"), false, 0, 1, "cut off"},
		"no CRL inside":               {pem.EncodeToMemory(&pem.Block{Type: "X509 CRL"}), false, 0, 1, "it is refused"},
		"no entries":                  {fileOf(w.root.revoking(1, time.Hour), ofOwn), true, 0, 2, ""},
		"no entries, and expired":     {fileOf(w.root.revoking(1, -time.Hour), expired), true, 0, 1, ""},
		"a revoked CA":                {fileOf(ofRoot, ofOwn), false, 2, 2, ""},
		"from Windows":                {windows, false, 2, 2, ""},
		"appended to":                 {fileOf(w.root.revoking(1, -time.Hour), ofRoot), false, 2, 2, ""},
		"unknown CAs":                 {fileOf(ofRoot, ofOwn), true, 0, 2, "set `siblings: []`"},
		"another CA":                  {fileOf(ofRoot, w.east.lists(1, 7)), false, 3, 3, ""},
		"without its certificate":     {fileOf(ofRoot, ofEast), false, 0, 2, `certificate of "CN=east"`},
		"without its CRL":             {fileOf(ofRoot, certificate(w.east)), false, 0, 2, `no CRL of "CN=east"`},
		"with its expired CRL":        {fileOf(ofRoot, expired, certificate(w.east)), false, 0, 2, "next update"},
		"with the revoked CA's CRL":   {fileOf(ofRoot, west.lists(1), below.lists(1)), false, 2, 2, ""},
		"with a CA of another root":   {fileOf(ofRoot, newCA("stranger", nil).lists(1)), false, 0, 2, "stranger"},
		"a forged CRL of the root":    {fileOf(forged), false, 0, 1, `"CN=root"`},
		"entries of the own issuer":   {fileOf(w.own.lists(9, 0xabc)), false, 0, 1, "for 0abc at that CA"},
		"the root's CRL is due today": {fileOf(w.root.revoking(1, time.Minute, west)), false, 0, 1, "next update"},
	} {
		w.env.Dir = t.TempDir()
		set := w.adopt(t, !c.undeclared, c.file)
		s := set.Select(own, w.bundle, underExternalRoot, time.Now())
		expectFile(t, name, s, c.proxies, c.files, c.says)
		_, err := s.All.verify(w.bundle, false, time.Now())
		if err != nil || !slices.Equal(s.All.CRLs[0], own.CRLs[0]) {
			t.Errorf("%s: agents would refuse the CRLs, or lose the issuer's own: %v", name, err)
		}
		// The file takes no revocation of this CA away, and lets sidecars have CRLs only if it may turn them on.
		s = set.Select(w.own.lists(2, 0xabc), w.bundle, underExternalRoot, time.Now())
		set.AddSidecars(s, new(document.DomainState), w.bundle, nil, time.Now())
		forSidecars := len(s.Gaps) == 0 && s.CheckFullChain() == nil
		if len(s.CRLs) != c.files || forSidecars != (c.proxies > 0) {
			t.Errorf("%s, with a revocation here: %d CRLs, and for sidecars: %t", name, len(s.CRLs), forSidecars)
		}
	}
}

// With `siblings: []`, the first revocation gives proxies only the CRLs of the file. So its gaps are reported before.
func TestGapsInAnAdoptedFileThatRevokesNothing(t *testing.T) {
	w := newSiblingCAs(t)
	ofRoot := w.root.revoking(1, time.Hour)
	for name, c := range map[string]struct {
		file         []byte
		own          Lists
		says         string
		revokesWarns bool
	}{
		"complete": {fileOf(ofRoot, w.east.lists(1)), w.own.lists(1), "", false},
		"blank":    {nil, w.own.lists(1), "", false},
		"a gap":    {fileOf(ofRoot, w.east.revoking(1, time.Hour)), w.own.lists(1), "would refuse", true},
		"too late": {fileOf(ofRoot, w.east.revoking(1, time.Hour)), w.own.lists(2, 0xabc), "may refuse", true},
	} {
		w.env.Dir = t.TempDir()
		s := w.adopt(t, true, c.file).Select(c.own, w.bundle, underExternalRoot, time.Now())
		said := strings.Join(s.FileProblems(), "; ")
		saysIt := strings.Contains(said, c.says) && (said == "") == (c.says == "")
		if !saysIt || s.Undeclared != c.revokesWarns {
			t.Errorf("%s: the finding is %q, and a revocation warns: %t", name, said, s.Undeclared)
		}
	}
}

func TestAdoptedFileOverTime(t *testing.T) {
	w := newSiblingCAs(t)
	west := newCA("west", w.root)
	own := w.own.lists(1)
	set := w.adopt(t, true, fileOf(w.root.revoking(5, 30*time.Minute, west)))
	at := func(later time.Duration) *Selection {
		return set.Select(own, w.bundle, underExternalRoot, time.Now().Add(later))
	}
	expectFile(t, "current", at(27*time.Minute), 2, 2, "")
	expectFile(t, "before it expires", at(29*time.Minute), 0, 1, "next update")

	w.rewrite(t, set, fileOf(w.root.revoking(4, time.Hour)))
	expectFile(t, "an older one", at(0), 2, 2, "lower than the previous number 5")
	set = w.adopt(t, true, []byte("damaged!"))
	expectFile(t, "damaged at a restart", at(0), 2, 2, "earlier version stays in use")

	roots := []*x509.Certificate{w.root.cert, newCA("second", nil).cert}
	two := must(trust.NewBundle(w.bundle.Domain(), 2, roots))
	beside := set.Select(own, two, underExternalRoot, time.Now())
	expectFile(t, "beside another root", beside, 0, 2, `no CRL of "CN=second"`)
	expectFile(t, "without own CRLs", set.Select(Lists{}, w.bundle, underExternalRoot, time.Now()), 0, 0, "signs none")

	atParent := set.Select(own, w.bundle, Topology{ExternalRoot: true, Hierarchy: true}, time.Now())
	expectFile(t, "at a parent", atParent, 2, 2, "the other clusters")
	if !atParent.ForClusters().Equal(&own) {
		t.Error("clusters get the file's CRLs")
	}

	if err := os.Remove(set.adopted.Files[0]); err != nil {
		t.Fatal(err)
	}
	set.adopted.poll(t.Context())
	expectFile(t, "removed", at(0), 0, 1, "")
}

func TestAdoptedFileBesideASibling(t *testing.T) {
	w := newSiblingCAs(t)
	own := w.own.lists(1)
	set := w.adopt(t, true, fileOf(w.root.revoking(1, time.Hour), w.east.revoking(1, 2*time.Hour)), w.file)
	w.write(t, set, w.east.lists(2, 7))
	s := set.Select(own, w.bundle, underExternalRoot, time.Now())
	expectFile(t, "the sibling's CRL counts", s, 3, 3, "")
	if !must(s.verify(w.bundle, false, time.Now())).Lists(w.east.cert.SubjectKeyId, big.NewInt(7)) {
		t.Error("the file has replaced the sibling's CRL")
	}
	late := set.Select(own, w.bundle, underExternalRoot, time.Now().Add(59*time.Minute))
	expectFile(t, "the file's older CRL does not replace a lost one", late, 1, 1, "")
	w.rewrite(t, set, fileOf(w.root.revoking(2, time.Hour, w.east)))
	s = set.Select(own, w.bundle, underExternalRoot, time.Now())
	expectFile(t, "the sibling is revoked", s, 3, 3, `it revokes "CN=east"`)
}

func TestOnlyAFileWithUnenforcedRevocationsIsRefusedOrCritical(t *testing.T) {
	w := newSiblingCAs(t)
	west := newCA("west", w.root)
	revokesWest := w.root.revoking(2, time.Hour, west)
	none := []Config{}
	for name, c := range map[string]struct {
		file     []byte
		siblings []Config
		says     string
	}{
		"blank":                   {nil, nil, ""},
		"no entries":              {fileOf(w.root.revoking(1, time.Hour), w.east.revoking(1, -time.Hour)), nil, ""},
		"undeclared":              {fileOf(revokesWest), nil, "set `siblings: []`"},
		"declared":                {fileOf(revokesWest, w.own.lists(3)), none, ""},
		"with another CA":         {fileOf(revokesWest, w.east.lists(1, 7)), none, ""},
		"without its certificate": {fileOf(revokesWest, w.east.revoking(1, time.Hour)), none, `of "CN=east"`},
		"entries of the issuer":   {fileOf(w.own.lists(9, 0xabc)), none, "`chancery revoke SERIAL` for 0abc"},
		"beside noCRL":            {fileOf(revokesWest), []Config{{Name: "istiod", NoCRL: true}}, "noCRL"},
	} {
		w.env.Dir = t.TempDir()
		set := w.adopt(t, c.siblings != nil, c.file, c.siblings...)
		ca := NewCA{Siblings: c.siblings, Bundle: w.bundle, Chain: []*x509.Certificate{w.own.cert}, Signs: true}
		err := CheckAdoption(set.adopted.Files[0], ca, time.Now())
		if (err == nil) != (c.says == "") || (err != nil && !strings.Contains(err.Error(), c.says)) {
			t.Errorf("%s: the adoption returned %v, want %q", name, err, c.says)
		}
		s := set.Select(w.own.lists(1), w.bundle, underExternalRoot, time.Now())
		if s.FileUnenforced() != (c.says != "") || (s.FileUnenforced() && len(s.FileProblems()) == 0) {
			t.Errorf("%s: critical: %t, with %q", name, s.FileUnenforced(), s.FileProblems())
		}
	}
}

func TestAHeldRevocationReachesOnlyFilesWhileACAMayBeCutOff(t *testing.T) {
	w := newSiblingCAs(t)
	ofRoot := w.root.revoking(1, time.Hour)
	for name, c := range map[string]struct {
		file              []byte
		declared, follows bool
		held              bool
	}{
		"undeclared":                  {held: true},
		"undeclared, with a file":     {file: fileOf(ofRoot), held: true},
		"a following cluster":         {follows: true},
		"declared":                    {declared: true},
		"the root's CRL has expired":  {file: fileOf(w.root.revoking(1, -time.Hour)), declared: true},
		"the file has another CA":     {file: fileOf(ofRoot, w.east.lists(1)), declared: true},
		"the file lacks a CA's proof": {file: fileOf(ofRoot, w.east.revoking(1, time.Hour)), declared: true, held: true},
	} {
		w.env.Dir = t.TempDir()
		topology := Topology{ExternalRoot: true, Hierarchy: c.follows, Follows: c.follows, Held: true}
		s := w.adopt(t, c.declared, c.file).Select(w.own.lists(2, 0xabc), w.bundle, topology, time.Now())
		if s.Holds() != c.held || (len(s.CRLs) == 0) != c.held || s.Files.revokes() != c.held {
			t.Errorf("%s: %d CRLs for proxies, and %d only for files", name, len(s.CRLs), len(s.Files.CRLs))
		}
	}
}
