package fleet

import (
	"context"
	"errors"
	"strings"
	"testing"
	"time"

	"github.com/chancery-project/chancery/ca"
	"github.com/chancery-project/chancery/ca/audit"
	"github.com/chancery-project/chancery/ca/authority"
	"github.com/chancery-project/chancery/ca/catest"
	"github.com/chancery-project/chancery/ca/document"
	"github.com/chancery-project/chancery/ca/store"
)

// lame is a store whose writes fail while down is set.
type lame struct {
	store.Store
	down bool
}

func (l *lame) Replace(ctx context.Context, old, next uint64, data []byte) error {
	if l.down {
		return errors.New("the store is away")
	}
	return l.Store.Replace(ctx, old, next, data)
}

// TestDownstreamIssuersAreRecordedBeforeTheyAreGiven checks that a downstream CA's issuer is recorded in the stored
// authority document before it is returned. Signing is refused during a migration, when the store is unavailable, and
// under a tainted root.
func TestDownstreamIssuersAreRecordedBeforeTheyAreGiven(t *testing.T) {
	c := catest.New(t, func(c *authority.Config) {
		c.KeyType = ca.P256
		c.RootTTL = 10000 * time.Hour
		c.IssuerTTL = 100 * time.Hour
	})
	td := c.Domain
	st := &lame{Store: c.SQLite}
	c.Store = st
	a := c.Open("a").Authority
	s := issuerSigner{td, a}
	who := audit.Requester{SPIFFEID: "spiffe://cluster.local/ns/chancery/sa/east"}
	pub := must(ca.GenerateKey(ca.P256)).Public()
	stored := func() []document.DownstreamIssuers { return c.Stored().Domains[td.String()].DownstreamIssuers }
	chain, err := s.SignIssuer(t.Context(), "", pub, ca.IssuerTerms{TTL: 100 * time.Hour}, who)
	if err != nil {
		t.Fatal(err)
	}
	root := must(a.Document().Active(td, document.KindRoot)).ID
	if got := stored(); len(got) != 1 || got[0].To != who.SPIFFEID || got[0].Root != root || got[0].Until.Before(chain[0].NotAfter) {
		t.Fatalf("the document has %v", got)
	}
	version := a.Document().Version
	for range 5 {
		if _, err := s.SignIssuer(t.Context(), "", pub, ca.IssuerTerms{TTL: 100 * time.Hour}, who); err != nil {
			t.Fatal(err)
		}
	}
	if now := a.Document().Version; now != version {
		t.Errorf("who asks again writes %d versions", now-version)
	}
	migrates := func(m *document.Rotation) {
		t.Helper()
		if err := a.Change(t.Context(), func(next *document.Document) error { next.State(td).Rotation = m; return nil }); err != nil {
			t.Fatal(err)
		}
	}
	migrates(&document.Rotation{ID: "m", Kind: document.KindRoot, FromRoot: root, Phase: document.PhasePrepare, Migration: &document.Migration{From: "cluster.local", To: "new.example"}})
	if _, err := s.SignIssuer(t.Context(), "", pub, ca.IssuerTerms{TTL: 100 * time.Hour}, who); !errors.Is(err, ca.ErrNotReady) || !strings.Contains(err.Error(), "migrates to new.example") {
		t.Errorf("while the trust domain migrates: %v", err)
	}
	migrates(nil)
	st.down = true
	if _, err := s.SignIssuer(t.Context(), "", pub, ca.IssuerTerms{TTL: 1000 * time.Hour}, who); !errors.Is(err, ca.ErrNotReady) {
		t.Errorf("without the store: %v", err)
	}
	st.down = false
	if err := a.Change(t.Context(), func(next *document.Document) error {
		next.State(td).Taint(document.KindRoot, root, time.Now())
		return nil
	}); err != nil {
		t.Fatal(err)
	}
	if _, err := s.SignIssuer(t.Context(), "", pub, ca.IssuerTerms{TTL: 2000 * time.Hour}, who); !errors.Is(err, ca.ErrNotReady) {
		t.Errorf("under a tainted root: %v", err)
	}
}
