package sources

import (
	"context"
	"crypto"
	"errors"
	"fmt"
	"log/slog"
	"math"
	"slices"
	"sync"
	"time"

	"github.com/chancery-project/chancery/ca"
	"github.com/chancery-project/chancery/ca/keys"
)

// KeyTimeout bounds a call that creates a key. A cloud KMS may refuse a new key for six minutes.
const KeyTimeout = 8 * time.Minute

// KeyStores is the configured key store together with the previous one. A store that did not open is nil, and has an
// error instead.
type KeyStores struct {
	current, previous       KeyStore
	currentErr, previousErr error
	inCurrent               sync.Map // references that current has generated or opened
}

// OpenKeyStores opens the key store and the previous one, which may be nil. One that fails does not stop a server whose
// issuer is elsewhere; see Err.
func OpenKeyStores(
	ctx context.Context, current, previous *KeySettings, sealer *keys.Sealer, logger *slog.Logger,
) *KeyStores {
	k := new(KeyStores)
	k.current, k.currentErr = current.Open(ctx, sealer, logger)
	if previous != nil {
		k.previous, k.previousErr = previous.Open(ctx, sealer, logger)
		if k.previousErr != nil {
			k.previousErr = fmt.Errorf("previous.%w", k.previousErr)
		}
	}
	return k
}

// Err returns why a store did not open, or nil.
func (k *KeyStores) Err() error { return errors.Join(k.currentErr, k.previousErr) }

// Store returns the stores as one, or nil if all keys are sealed in the state.
func (k *KeyStores) Store() keys.Store {
	if k.current == nil && k.previous == nil && k.Err() == nil {
		return nil
	}
	return k
}

// SealsNewKeys reports whether no current store is configured, so that new keys are sealed in the state.
func (k *KeyStores) SealsNewKeys() bool { return k.current == nil && k.currentErr == nil }

// Generate creates a key in the current store.
func (k *KeyStores) Generate(ctx context.Context, kt ca.KeyType) (string, error) {
	if k.currentErr != nil {
		return "", k.currentErr
	}
	ref, err := k.current.Generate(ctx, kt)
	if err == nil {
		k.inCurrent.Store(ref, true)
	}
	return ref, err
}

// Open opens a key in the current store, or else in the previous one.
func (k *KeyStores) Open(ctx context.Context, ref string) (crypto.Signer, error) {
	err := k.Err()
	if k.current != nil {
		key, failed := k.current.Open(ctx, ref)
		if failed == nil {
			k.inCurrent.Store(ref, true)
			return key, nil
		}
		err = errors.Join(err, failed)
	}
	if k.previous != nil {
		key, failed := k.previous.Open(ctx, ref)
		if failed == nil {
			return key, nil
		}
		return nil, errors.Join(err, fmt.Errorf("previous.keys: %w", failed))
	}
	if _, opened := k.inCurrent.Load(ref); !opened && k.Err() == nil {
		err = fmt.Errorf("%w. If `keys` was changed, the key is still in the former store: put the former value of "+
			"`keys` under `previous.keys`, restart, and run `chancery rotate start --root` to leave that store", err)
	}
	return nil, err
}

// Delete deletes a key from both stores. The store that lacks it may reject the reference, so one success is enough. It
// still returns an error if a store did not open, because the key may be there.
func (k *KeyStores) Delete(ctx context.Context, ref string) error {
	k.inCurrent.Delete(ref)
	err := k.Err()
	deleted := false
	for _, store := range []KeyStore{k.current, k.previous} {
		if store != nil {
			failed := store.Delete(ctx, ref)
			err = errors.Join(err, failed)
			deleted = deleted || failed == nil
		}
	}
	if deleted {
		return k.Err()
	}
	return err
}

// needsPrevious reports whether any of the keys may still be in the previous store.
func (k *KeyStores) needsPrevious(refs map[string]bool) bool {
	for ref := range refs {
		if _, ok := k.inCurrent.Load(ref); !ok {
			return true
		}
	}
	return false
}

// Close closes the stores.
func (k *KeyStores) Close() (err error) {
	for _, store := range []KeyStore{k.current, k.previous} {
		if store != nil {
			err = errors.Join(err, store.Close())
		}
	}
	return err
}

// metered is a key store whose signatures count against a quota.
type metered interface {
	ShareQuota(replicas func() int)
	Rate() (perSecond float64, throttled bool)
}

func (k *KeyStores) metered() (all []metered) {
	for _, store := range []KeyStore{k.current, k.previous} {
		if m, ok := store.(metered); ok {
			all = append(all, m)
		}
	}
	return all
}

// ShareQuota divides each store's quota of signatures among the replicas.
func (k *KeyStores) ShareQuota(replicas func() int) {
	for _, m := range k.metered() {
		m.ShareQuota(replicas)
	}
}

// SignRate returns the signatures per second that this replica can count on, which may be infinite.
func (k *KeyStores) SignRate() float64 {
	least := math.Inf(1)
	for _, m := range k.metered() {
		rate, _ := m.Rate()
		least = min(least, rate)
	}
	return least
}

// throttled reports whether any store is being throttled.
func (k *KeyStores) throttled() bool {
	return slices.ContainsFunc(k.metered(), func(m metered) bool {
		_, throttled := m.Rate()
		return throttled
	})
}
