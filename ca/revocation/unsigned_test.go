package revocation

import (
	"crypto/x509"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/chancery-project/chancery/ca/authority"
)

func TestCertificateOfALostIssuerIsOnNoCRL(t *testing.T) {
	dir := t.TempDir()
	with := plug(t, dir, x509.KeyUsageCertSign|x509.KeyUsageCRLSign)
	w := start(t, dir, true, with)
	first := must(w.keeper.Issuer()).SKI()
	cert := w.issue(web, "n1")
	w.refresh()
	replug(t, dir, x509.KeyUsageCertSign|x509.KeyUsageCRLSign)
	w = w.restart(with)
	if w.keeper.TakeLease(t.Context()) {
		w.keeper.Mind(t.Context())
	}
	plan := func() string {
		r := authority.Revocation{Predicate: authority.Predicate{Serial: serial(cert)}, Time: time.Now(), Actor: "test"}
		return strings.Join(must(w.manager.Revoke(t.Context(), r, true)).Unseen, "; ")
	}
	if got := plan(); !strings.Contains(got, "its key is no longer available, so no CRL can list") {
		t.Errorf("a dry run without the issuer's key says %q", got)
	}
	signers := slices.DeleteFunc(must(w.keeper.CRLSigners(t.Context())), func(s authority.CRLSigner) bool {
		return s.ID == first
	})
	w.revoke(authority.Predicate{SPIFFEID: web})
	w.manager.mu.Lock()
	defer w.manager.mu.Unlock()
	if _, _, _, err := w.manager.crls(t.Context(), signers, time.Now()); err != nil {
		t.Fatal(err)
	}
	if got := strings.Join(w.manager.stale, "; "); !strings.Contains(got, "no CRL can list 1 certificate") {
		t.Errorf("without the issuer, the state says %q", got)
	}
	if got := w.manager.orphans(signers, cert.NotAfter.Add(time.Second)); len(got) > 0 {
		t.Errorf("after the certificate's expiry: %q", got)
	}
	later := time.Now().Add(time.Second)
	for when, issuers := range map[string]issuerSet{"in its last phase": {retiring: later}, "ended": {rotated: later}} {
		w.manager.issuers = issuers
		if got := w.manager.orphans(signers, time.Now()); len(got) > 0 {
			t.Errorf("with a root rotation %s: %q", when, got)
		}
	}
}
