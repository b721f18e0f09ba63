package revocation

import (
	"context"
	"crypto/x509"
	"errors"
	"path/filepath"
	"sync/atomic"
	"testing"
	"time"

	"github.com/chancery-project/chancery/ca/authority"
	"github.com/chancery-project/chancery/ca/document"
	"github.com/chancery-project/chancery/ca/plugged"
)

// tightShop has little room for the document, as a Kubernetes Secret has.
type tightShop struct {
	*shop
	used atomic.Int64
}

const tightLimit = 32 << 10

func (s *tightShop) PackedSize() (used, limit int64) { return s.used.Load(), tightLimit }

func (s *tightShop) Replace(ctx context.Context, old, next uint64, data []byte) error {
	if len(data) > tightLimit {
		return errors.New("the document is too large")
	}
	s.used.Store(int64(len(data)))
	return s.shop.Replace(ctx, old, next, data)
}

// The document keeps the last CRL of a plugged-in issuer, whose size a workload can choose.
func TestAFloodDoesNotFillTheDocument(t *testing.T) {
	dir := t.TempDir()
	f := newFleet(t)
	plug(t, dir, x509.KeyUsageCertSign|x509.KeyUsageCRLSign)
	f.gather = 0
	f.config = func(_ string, c *authority.Config) {
		c.Store = &tightShop{shop: f.shop}
		c.Plugged = &authority.Plugged{Dir: filepath.Join(dir, "cacerts"), Layout: plugged.CACerts}
	}
	a := f.open("a")
	a.manager.limits.maxSmall = 20
	f.converge()
	flood := a.seedFor(flooder, 1000, day)
	others := a.seedFor(web, 2, time.Hour)
	for _, id := range []string{flooder, web} {
		if r := a.mustRevoke(document.Predicate{SPIFFEID: id}); r.Delayed != nil {
			t.Fatalf("%s: %v", id, r.Delayed)
		}
	}
	if short, _ := a.onCRLs(); lacking(short, flood, others) > 0 {
		t.Errorf("the CRLs lack %d certificates", lacking(short, flood, others))
	}
	kept := serialsOn([][]byte{must(a.authority.Document().Active(td, document.KindIssuer)).CRL})
	if len(kept) != a.manager.limits.maxSmall || lacking(kept, others) > 0 {
		t.Errorf("the stored CRL has %d entries, and lacks %d of the other identity", len(kept), lacking(kept, others))
	}
}
