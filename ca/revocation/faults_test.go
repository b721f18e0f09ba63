package revocation

import (
	"bytes"
	"crypto/rand"
	"crypto/x509"
	"fmt"
	"math/big"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/chancery-project/chancery/ca/document"
	"github.com/chancery-project/chancery/trust"
)

// retire activates a second issuer. The first is retired, but still signs its CRL.
func (w *singleServer) retire() (_ *singleServer, first, second string) {
	first = must(w.authority.Signing.Issuer()).SKI()
	cert, key := w.nextIssuer()
	w = w.prepare(cert, key)
	second = fmt.Sprintf("%x", cert.SubjectKeyId)
	return w.activate(second), first, second
}

// TestD22KeyThatDoesNotOpenTakesNoCRLBack checks that a server that cannot open a retired issuer's key at startup
// publishes nothing, so that agents keep their CRLs. After missingCRLTimeout it publishes without CRLs, so that new
// issuers are not blocked.
func TestD22KeyThatDoesNotOpenTakesNoCRLBack(t *testing.T) {
	w, first, _ := start(t, true).retire()
	w = w.change(func(d *document.Document) error {
		for i := range d.State(td).Authorities {
			if a := &d.State(td).Authorities[i]; a.ID == first {
				a.Key = []byte("of another sealing key")
			}
		}
		return nil
	})
	err := w.manager.Refresh(t.Context())
	if err == nil || !strings.Contains(err.Error(), "signing the CRL of issuer "+first) || len(w.published) > 0 {
		t.Fatalf("%v; published %d times", err, len(w.published))
	}
	version := w.authority.Document().Version
	if err := w.manager.Refresh(t.Context()); err == nil || w.authority.Document().Version != version {
		t.Errorf("another try with nothing new to sign: %v, document %d -> %d", err, version, w.authority.Document().Version)
	}
	w.manager.issuerCRLs.missingSince = time.Now().Add(-missingCRLTimeout)
	if err := w.manager.Refresh(t.Context()); err == nil || len(w.last().CRLs) > 0 {
		t.Errorf("after %s: %v, %d CRLs", missingCRLTimeout, err, len(w.last().CRLs))
	}
	if l := w.last(); len(l.PartialCRLs) != 1 || len(l.Issuers) == 0 {
		t.Errorf("files get %d CRLs, and need that of the other issuer", len(l.PartialCRLs))
	}
	if off := strings.Join(w.manager.State().Off, "; "); !strings.Contains(off, first) || !strings.Contains(off, "no CRL is published") {
		t.Errorf("it is not said: %q", off)
	}
}

// TestD22IssuerThatFailsHoldsUpNoOther checks that if one issuer cannot sign a new CRL, its last one stays in effect
// and the other issuers' CRLs are still updated.
func TestD22IssuerThatFailsHoldsUpNoOther(t *testing.T) {
	w, first, second := start(t, true).retire()
	w.refresh()
	bad := w.issue(web, "n1")
	signers := must(w.authority.CRLs.Signers(t.Context()))
	for i := range signers {
		if signers[i].ID == first {
			signers[i].Issuer = nil
			signers[i].Retry = true
			signers[i].Why = os.ErrDeadlineExceeded
		}
	}
	w.revoke(document.Predicate{Serial: serial(bad)})
	before := w.crls()
	w.manager.mu.Lock()
	defer w.manager.mu.Unlock()
	w.manager.numbers.listing.Number++ // forces every CRL to be signed again
	lists, off, late, err := w.manager.crls(t.Context(), signers, time.Now())
	if err != nil || late == nil || !strings.Contains(late.Error(), first) || !strings.Contains(late.Error(), "its last CRL stays in effect until") || len(off) > 0 || len(lists) != 2 {
		t.Fatalf("%d CRLs, off %v, late %v, error %v", len(lists), off, late, err)
	}
	for _, der := range lists {
		crl := must(x509.ParseRevocationList(der))
		switch id := fmt.Sprintf("%x", crl.AuthorityKeyId); id {
		case first:
			if !bytes.Equal(crl.Raw, before[first].Raw) {
				t.Error("the retired issuer's CRL is another")
			}
		case second:
			if crl.Number.Cmp(before[second].Number) <= 0 || len(crl.RevokedCertificateEntries) != 1 {
				t.Errorf("CRL %v with %d entries", crl.Number, len(crl.RevokedCertificateEntries))
			}
		}
	}
}

// TestExpiredCertificatesStayOnTheCRL checks that a revoked certificate stays listed for expiryGrace after it expires,
// and then until a new CRL is needed anyway. This allows for slow verifier clocks, and follows RFC 5280 section 5.1.2.
func TestExpiredCertificatesStayOnTheCRL(t *testing.T) {
	w := start(t, true)
	bad := w.issue(web, "n1")
	other := w.issue(db, "n1")
	w.revoke(document.Predicate{SPIFFEID: web})
	since := func(ago time.Duration) map[string]bool { // the serials on a CRL dated this long after bad expires
		w.manager.mu.Lock()
		defer w.manager.mu.Unlock()
		out := map[string]bool{}
		for _, e := range w.manager.numbers.listingOf(w.authority.Document(), document.CRL{Time: bad.NotAfter.Add(ago)}).entries {
			out[e.serial] = true
		}
		return out
	}
	for _, ago := range []time.Duration{-time.Minute, time.Second, expiryGrace - time.Second, expiryGrace} {
		if !since(ago)[serial(bad)] {
			t.Errorf("%s after its end it left the CRL before clocks that are behind can know that it has ended", ago)
		}
	}
	if since(expiryGrace + time.Second)[serial(bad)] {
		t.Error("it stays for ever")
	}
	// Expiry alone does not trigger a new CRL.
	n := len(w.published)
	version := w.authority.Document().Version
	w.manager.numbers.listing.Time = bad.NotAfter.Add(2 * expiryGrace)
	w.manager.collector.prune(w.manager.numbers.listing.Time)
	if len(w.manager.matches.found) != 0 {
		t.Error("it is kept for ever")
	}
	w = w.restart()
	w.manager.due = time.Time{}
	w.refresh()
	if w.authority.Document().Version != version || !w.listed()[serial(bad)] {
		t.Errorf("published %d times, document %d -> %d; listed %v", n, version, w.authority.Document().Version, w.listed()[serial(bad)])
	}
	w.revoke(document.Predicate{Serial: serial(other)})
	if have := w.listed(); !have[serial(bad)] || !have[serial(other)] {
		t.Errorf("listed: %v", have)
	}
}

// TestForgottenEntriesComeBack checks that a certificate that was pruned as expired is listed again if the next CRL has
// an earlier time, as after a clock correction.
func TestForgottenEntriesComeBack(t *testing.T) {
	w := start(t, true)
	bad := w.issue(web, "n1")
	w.revoke(document.Predicate{SPIFFEID: web})
	w.manager.collector.prune(bad.NotAfter.Add(2 * expiryGrace))
	if len(w.manager.matches.found) != 0 {
		t.Fatal("it was not forgotten")
	}
	w.revoke(document.Predicate{Serial: "abcd"})
	w.expect("again", []*x509.Certificate{bad}, nil)
}

// TestAScanFindsACertificateUntilItsGraceEnds checks that a scan from the start of the log finds a revoked
// certificate, which counts as gone only expiryGrace after it expires.
func TestAScanFindsACertificateUntilItsGraceEnds(t *testing.T) {
	w := start(t, true)
	bad := w.issue(web, "n1")
	p := NewPredicates([]trust.Domain{td}, []document.Revocation{{Predicate: document.Predicate{SPIFFEID: web}}})
	if err := w.issuance.Sequence(); err != nil {
		t.Fatal(err)
	}
	found := 0
	if _, err := w.manager.searcher.scan(t.Context(), p, 0, time.Now(), func(c Certificate) error {
		found++
		for _, x := range []struct {
			at   time.Time
			gone bool
		}{{c.NotAfter.Add(expiryGrace - time.Second), false}, {c.NotAfter.Add(expiryGrace + time.Second), true}} {
			if c.gone(x.at) != x.gone {
				t.Errorf("gone at %s: %v", x.at, !x.gone)
			}
		}
		return nil
	}); err != nil || found != 1 {
		t.Errorf("%d found of %s (%v)", found, serial(bad), err)
	}
}

// TestFoundAsAnotherExpires checks that a newly found certificate is listed even if another one expires from the list
// in the same refresh.
func TestFoundAsAnotherExpires(t *testing.T) {
	w := start(t, true)
	first := w.issue(web, "n1")
	w.revoke(document.Predicate{SPIFFEID: web})
	c := w.manager.matches.found[serial(first)]
	c.NotAfter = time.Now().Add(-2 * expiryGrace)
	w.manager.matches.found[serial(first)] = c
	w.manager.collector.all = nil
	second := w.issue(web, "n1") // simulates a request authorized before the revocation
	if err := w.issuance.Sequence(); err != nil {
		t.Fatal(err)
	}
	w.refresh()
	w.expect("found as another ended", []*x509.Certificate{second}, nil)
}

// TestD16UnresolvedPredicateIsNoLicence checks that after a revocation by node is stored, Set reports a serial's status
// as uncertain until the issuance log has been searched.
func TestD16UnresolvedPredicateIsNoLicence(t *testing.T) {
	w := start(t, true)
	bad := w.issue(web, "n1")
	w.refresh()
	must(w.authority.Revoker.Revoke(t.Context(), document.Revocation{Predicate: document.Predicate{Cluster: "east", Node: "n1"}, Time: time.Now(), Actor: "unix:test"}))
	w.manager.mu.Lock()
	w.manager.collector.loadDocument(w.authority.Document())
	w.manager.mu.Unlock()
	if revoked, sure := w.manager.Set().Serial(bad.SerialNumber); revoked || sure {
		t.Errorf("revoked %v, sure %v; want neither while the log is not read", revoked, sure)
	}
	if err := w.issuance.Sequence(); err != nil {
		t.Fatal(err)
	}
	w.refresh()
	w.expect("once the log is read", []*x509.Certificate{bad}, nil)
}

// TestD22OneKeyUnderTwoNames checks that two issuers with the same key but different subjects each get a CRL, on every
// refresh.
func TestD22OneKeyUnderTwoNames(t *testing.T) {
	dir := t.TempDir()
	with := plug(t, dir, x509.KeyUsageCertSign|x509.KeyUsageCRLSign)
	w := start(t, true, with)
	w.refresh()
	root := must(trust.ParseCertificates(must(os.ReadFile(filepath.Join(dir, "cacerts/root-cert.pem")))))[0]
	rootKey := must(trust.ParseKey(must(os.ReadFile(filepath.Join(dir, "root-key.pem")))))
	x := *must(w.authority.Signing.Issuer()).Chain()[0]
	x.SerialNumber = big.NewInt(77)
	x.RawSubject = nil
	x.Subject.CommonName = "the same key under another name"
	der := must(x509.CreateCertificate(rand.Reader, &x, root, x.PublicKey, rootKey))
	for _, name := range []string{"ca-cert.pem", "cert-chain.pem"} {
		writePEM(t, filepath.Join(dir, "cacerts", name), trust.EncodeCertificates(must(x509.ParseCertificate(der))))
	}
	w = w.restart(with)
	if w.authority.Election.TakeLease(t.Context()) {
		w.authority.Reconcile(t.Context())
	}
	for range 3 {
		w.manager.due = time.Time{}
		l := w.refresh()
		var issuers []*x509.Certificate
		for _, der := range l.Issuers {
			issuers = append(issuers, must(x509.ParseCertificate(der)))
		}
		if crls, err := trust.NewCRLs(l.Bundle, l.CRLs, issuers, time.Now()); err != nil || len(crls.DER()) != 2 {
			t.Fatalf("agents would say: %v; %d CRLs", err, len(l.CRLs))
		}
	}
}
