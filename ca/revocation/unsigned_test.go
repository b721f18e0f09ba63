package revocation

import (
	"crypto/x509"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/chancery-project/chancery/ca/authority"
	"github.com/chancery-project/chancery/ca/document"
)

func TestCertificateOfALostIssuerIsOnNoCRL(t *testing.T) {
	dir := t.TempDir()
	with := plug(t, dir, x509.KeyUsageCertSign|x509.KeyUsageCRLSign)
	w := start(t, true, with)
	first := must(w.authority.Signing.Issuer()).SKI()
	cert := w.issue(web, "n1")
	w.refresh()
	replug(t, dir, x509.KeyUsageCertSign|x509.KeyUsageCRLSign)
	w = w.restart(with)
	if w.authority.Election.TakeLease(t.Context()) {
		w.authority.Reconcile(t.Context())
	}
	plan := func() string {
		r := document.Revocation{Predicate: document.Predicate{Serial: serial(cert)}, Time: time.Now(), Actor: "test"}
		return strings.Join(must(w.manager.Revoke(t.Context(), r, true)).Unseen, "; ")
	}
	if got := plan(); !strings.Contains(got, "its key is no longer available, so no CRL can list") {
		t.Errorf("a dry run without the issuer's key says %q", got)
	}
	signers := slices.DeleteFunc(must(w.authority.CRLs.Signers(t.Context())), func(s authority.CRLSigner) bool {
		return s.ID == first
	})
	w.revoke(document.Predicate{SPIFFEID: web})
	w.manager.mu.Lock()
	defer w.manager.mu.Unlock()
	if _, _, _, err := w.manager.crls(t.Context(), signers, time.Now()); err != nil {
		t.Fatal(err)
	}
	if got := strings.Join(w.manager.stale, "; "); !strings.Contains(got, "no CRL can list 1 certificate") {
		t.Errorf("without the issuer, the state says %q", got)
	}
	if got := w.manager.collector.orphans(signers, cert.NotAfter.Add(time.Second)); len(got) > 0 {
		t.Errorf("after the certificate's expiry: %q", got)
	}
	earlier := time.Now().Add(-time.Hour)
	later := time.Now().Add(time.Second)
	retiring := func(r document.Rotation) issuerSet {
		r.Kind = document.KindRoot
		r.Phase = document.PhaseRetire
		r.Since = later
		return issuersOf(&document.DomainState{Rotation: &r}, nil)
	}
	restore := document.Import{Exported: earlier, Time: later}
	// The present root is external, and older than the certificate.
	droppedUnder := func(root string, restore document.Import) issuerSet {
		restore.Issuers = []document.KnownIssuer{{ID: first, Root: root}}
		s := issuersOf(&document.DomainState{
			Authorities: document.Authorities{{ID: "present", Kind: document.KindRoot}},
		}, &restore)
		s.rotated = later
		return s
	}
	for _, c := range []struct {
		rotation string
		issuers  issuerSet
		want     int
	}{
		{"has ended", issuerSet{rotated: later}, 0},
		{"was repeated after a restore", issuerSet{rotated: later, restore: restore, rootsSince: earlier}, 1},
		{"created its root after a restore", issuerSet{rotated: later, restore: restore, rootsSince: later}, 0},
		{"has left the root of a dropped issuer", droppedUnder("removed", restore), 0},
		{"has returned to that root", droppedUnder("present", restore), 1},
		{"has returned to it, before another restore", droppedUnder("present", document.Import{Exported: later}), 1},
		{"replaced its issuer after a restore", issuerSet{rotated: later, restore: restore, replaced: first}, 0},
		{"retires its issuer", retiring(document.Rotation{Started: earlier, FromIssuer: first}), 0},
		{"began after it, and retires the root", retiring(document.Rotation{Started: later}), 0},
		{"began before it, and retires another issuer", retiring(document.Rotation{Started: earlier}), 1},
		{"has returned to its root", retiring(document.Rotation{Started: later, Back: true}), 1},
	} {
		w.manager.loaded.issuers = c.issuers
		if got := w.manager.collector.orphans(signers, time.Now()); len(got) != c.want {
			t.Errorf("with a root rotation that %s: %q; want %d", c.rotation, got, c.want)
		}
	}
}
