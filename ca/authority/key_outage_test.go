package authority

import (
	"context"
	"crypto"
	"errors"
	"io"
	"testing"
	"testing/synctest"
	"time"

	"github.com/chancery-project/chancery/ca"
	"github.com/chancery-project/chancery/ca/document"
	"github.com/chancery-project/chancery/ca/keys"
	"github.com/chancery-project/chancery/test/memkeys"
)

// partlyDownKeys is a key store in which one key cannot sign.
type partlyDownKeys struct {
	keys.Store
	down  string // the key's reference
	count int    // of its keys
}

func (s *partlyDownKeys) Generate(ctx context.Context, kt ca.KeyType) (string, error) {
	s.count++
	return s.Store.Generate(ctx, kt)
}

func (s *partlyDownKeys) Delete(ctx context.Context, ref string) error {
	s.count--
	return s.Store.Delete(ctx, ref)
}

func (s *partlyDownKeys) Open(ctx context.Context, ref string) (crypto.Signer, error) {
	key, err := s.Store.Open(ctx, ref)
	if ref == s.down {
		key = disabledKey{key}
	}
	return key, err
}

type disabledKey struct{ crypto.Signer }

func (disabledKey) Sign(io.Reader, []byte, crypto.SignerOpts) ([]byte, error) {
	return nil, errors.New("the key is disabled")
}

// A renewal is retried every minute, and a KMS charges for each key.
func TestFailedRenewalLeavesNoKey(t *testing.T) {
	c := setup(t, t.TempDir())
	store := &partlyDownKeys{Store: memkeys.New()}
	c.Keys = store
	doc, err := Init(t.Context(), c, "test")
	if err != nil {
		t.Fatal(err)
	}
	root, err := doc.Active(c.Domain, document.KindRoot)
	if err != nil {
		t.Fatal(err)
	}
	store.down = root.KeyRef
	if err := openAsLeader(t, c).Renewer.renew(t.Context()); !errors.Is(err, ca.ErrNotReady) {
		t.Fatalf("renewing without the root key: %v", err)
	}
	if store.count != 2 {
		t.Errorf("the store has %d keys; expected only the root's and the issuer's", store.count)
	}
}

func TestFailedRenewalOfTheSecondIssuerLeavesNoKey(t *testing.T) {
	c := setup(t, t.TempDir())
	store := &partlyDownKeys{Store: memkeys.New()}
	c.Keys = store
	if _, err := Init(t.Context(), c, "test"); err != nil {
		t.Fatal(err)
	}
	k := openAsLeader(t, c)
	migrate(t, k)
	state := stateOf(k, k.Document())
	store.down = state.Authorities.Get(document.KindRoot, state.Rotation.ToRoot).KeyRef
	due := time.Now().Add(ca.DefaultIssuerTTL * 2 / 3)
	if err := k.secondRenewer.renew(t.Context(), k.Document(), due); !errors.Is(err, ca.ErrNotReady) {
		t.Fatalf("renewing without the new root's key: %v", err)
	}
	if store.count != 4 {
		t.Errorf("the store has %d keys; expected only those of the two roots and their issuers", store.count)
	}
}

// hangingKeys is a key store that can stop answering.
type hangingKeys struct {
	counting
	hangs bool
}

func (s *hangingKeys) Open(ctx context.Context, ref string) (crypto.Signer, error) {
	if s.hangs {
		<-ctx.Done()
		return nil, ctx.Err()
	}
	return s.counting.Open(ctx, ref)
}

func (s *hangingKeys) Delete(ctx context.Context, ref string) error {
	if s.hangs {
		<-ctx.Done()
		return ctx.Err()
	}
	return s.counting.Delete(ctx, ref)
}

func TestAKeyStoreThatHangsHoldsUpNoChange(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := setup(t, t.TempDir())
		store := &hangingKeys{counting: counting{Store: memkeys.New()}}
		c.Keys = store
		if _, err := Init(t.Context(), c, "test"); err != nil {
			t.Fatal(err)
		}
		k := openAsLeader(t, c)
		if err := k.Renewer.renew(t.Context()); err != nil {
			t.Fatal(err)
		}
		store.hangs = true
		ctx, cancel := context.WithTimeout(t.Context(), 2*deleteWait)
		defer cancel()
		err := k.Change(ctx, func(next *document.Document) error {
			next.DropExpiredIssuers(c.Domain, time.Now().Add(2*ca.DefaultIssuerTTL))
			next.State(c.Domain).Generation++
			return nil
		})
		if _, unusable := k.Signing.Issuer(); err != nil || unusable != nil || ctx.Err() != nil {
			t.Fatalf("the change returned %v, the issuer %v, and the deadline %v", err, unusable, ctx.Err())
		}
		store.hangs = false
		if k.Reconcile(t.Context()); len(store.deleted) != 1 {
			t.Errorf("deleted %v; want the key of the first issuer", store.deleted)
		}
	})
}
