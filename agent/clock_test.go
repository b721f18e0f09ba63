package agent

import (
	"crypto/x509"
	"log/slog"
	"net/url"
	"strings"
	"testing"
	"time"

	"github.com/chancery-project/chancery/internal/clock/clocktest"
	"github.com/chancery-project/chancery/rotate"
	"github.com/chancery-project/chancery/trust"
	"github.com/chancery-project/chancery/trust/pki/pkitest"
)

// All three modes judge their SVIDs with ready, and restore them from the cache with Restore.
func TestSVIDFromTheFutureIsNeitherReadyNorRestored(t *testing.T) {
	id := pkitest.Must(trust.ParseID("spiffe://td/web"))
	root := pkitest.New(t, "root", nil)
	leaf := pkitest.New(t, "leaf", root, func(s *pkitest.Spec) {
		s.IsCA = false
		s.KeyUsage = x509.KeyUsageDigitalSignature
		s.URIs = []*url.URL{pkitest.Must(url.Parse(id.String()))}
		s.NotBefore = time.Now().Add(-time.Minute)
	})
	cached := rotate.Issued{
		Chain:  []*x509.Certificate{leaf.Cert},
		Bundle: pkitest.Must(trust.NewBundle(id.Domain(), 1, []*x509.Certificate{root.Cert})),
	}
	k := &IdentityManager{Rotator: rotate.NewRotator(rotate.RotatorConfig{ID: id, Logger: slog.New(slog.DiscardHandler)})}
	if err := k.Restore(cached, leaf.Key, time.Now()); err != nil || k.checkValidity() != nil {
		t.Fatalf("restoring: %v; readiness: %v", err, k.checkValidity())
	}
	wall := clocktest.New(t)
	wall.Set(-5 * time.Minute)
	wall.Do(func() {
		if err := k.checkValidity(); err == nil || !strings.Contains(err.Error(), "clock") {
			t.Errorf("the readiness is %v", err)
		}
		if k.Restore(cached, leaf.Key, time.Now()) == nil {
			t.Error("the SVID was restored")
		}
	})
}
