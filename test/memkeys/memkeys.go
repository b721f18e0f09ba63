// Package memkeys is a key store in memory, for tests.
package memkeys

import (
	"context"
	"crypto"
	"fmt"
	"sync"
	"sync/atomic"

	"github.com/chancery-project/chancery/ca"
	"github.com/chancery-project/chancery/ca/keys"
)

// Store is a keys.Store.
type Store struct {
	closed atomic.Bool

	mu   sync.Mutex // guards keys
	keys map[string]crypto.Signer
}

// New returns an empty store.
func New() *Store { return &Store{keys: map[string]crypto.Signer{}} }

// Generate implements keys.Store.
func (s *Store) Generate(_ context.Context, kt ca.KeyType) (string, error) {
	if err := s.usable(); err != nil {
		return "", err
	}
	key, err := ca.GenerateKey(kt)
	if err != nil {
		return "", fmt.Errorf("generating key: %w", err)
	}
	id, err := keys.IDOf(key.Public())
	if err != nil {
		return "", err
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	s.keys["memory:"+id] = key
	return "memory:" + id, nil
}

// Open implements keys.Store.
func (s *Store) Open(_ context.Context, ref string) (crypto.Signer, error) {
	if err := s.usable(); err != nil {
		return nil, err
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	key, ok := s.keys[ref]
	if !ok {
		return nil, fmt.Errorf("opening key %q: %w", ref, keys.ErrNotFound)
	}
	return keys.Hide(key, s.usable), nil
}

// Delete implements keys.Store.
func (s *Store) Delete(_ context.Context, ref string) error {
	if err := s.usable(); err != nil {
		return err
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	delete(s.keys, ref)
	return nil
}

// Close forgets all keys.
func (s *Store) Close() error {
	s.closed.Store(true)
	s.mu.Lock()
	defer s.mu.Unlock()
	clear(s.keys)
	return nil
}

func (s *Store) usable() error {
	if s.closed.Load() {
		return keys.ErrClosed
	}
	return nil
}
