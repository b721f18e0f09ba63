package authority

import (
	"context"
	"crypto"
	"errors"
	"io"
	"testing"

	"github.com/chancery-project/chancery/ca"
	"github.com/chancery-project/chancery/ca/keys"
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
	c, store := setup(t, t.TempDir()), &partlyDownKeys{Store: keys.NewMemory()}
	c.Keys = store
	doc, err := Init(t.Context(), c, "test")
	if err != nil {
		t.Fatal(err)
	}
	root, err := doc.Active(c.Domain, KindRoot)
	if err != nil {
		t.Fatal(err)
	}
	store.down = root.KeyRef
	if err := driving(t, c).renew(t.Context()); !errors.Is(err, ca.ErrNotReady) {
		t.Fatalf("renewing without the root key: %v", err)
	}
	if store.count != 2 {
		t.Errorf("the store has %d keys; expected only the root's and the issuer's", store.count)
	}
}
