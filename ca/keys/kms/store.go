package kms

import (
	"context"
	"crypto"
	"errors"
	"fmt"
	"io"
	"sync"
	"sync/atomic"
	"time"

	"github.com/chancery-project/chancery/ca"
	"github.com/chancery-project/chancery/ca/keys"
	"github.com/chancery-project/chancery/internal/backoff"
	"github.com/chancery-project/chancery/internal/clock"
)

// callTimeout limits each call that creates, finds or deletes a key. Signatures are limited to 15 s.
const callTimeout = 30 * time.Second

// settleTimeout limits the wait for a new key. AWS takes up to five minutes to authorize calls by a new key's tags.
const settleTimeout = 6 * time.Minute

// errUnsettled marks a refusal that may be temporary for a new key, whose state and permissions take time to propagate.
var errUnsettled = errors.New("the key's permissions or state do not allow this")

// service is one cloud's KMS. It defines its own references, and returns keys.ErrNotFound for those that name no
// signing key in the URI's location.
type service interface {
	// create returns a reference whenever it has created a key, even together with an error.
	create(ctx context.Context, kt ca.KeyType) (ref string, err error)
	open(ctx context.Context, ref string) (crypto.Signer, error)
	destroy(ctx context.Context, ref string) error
	throttled(error) bool // reports whether a call failed because of a quota
	io.Closer
}

// Store is a keys.Store in a cloud's key management service.
type Store struct {
	uri     *URI
	service service
	closed  atomic.Bool
	pacer   *pacer

	mu     sync.Mutex // guards opened; never held over a call
	opened map[string]crypto.Signer
}

// Open creates a client. The service is first contacted when a key is used.
func Open(ctx context.Context, u *URI) (*Store, error) {
	var s service
	var err error
	switch u.scheme {
	case "awskms":
		s, err = openAWS(ctx, u)
	case "gcpkms":
		s, err = openGCP(ctx, u)
	case "azurekms":
		s, err = openAzure(ctx, u)
	}
	if err != nil {
		return nil, fmt.Errorf("opening %s: %w", u, err)
	}
	return newStore(u, s), nil
}

func newStore(u *URI, s service) *Store {
	return &Store{uri: u, service: s, opened: map[string]crypto.Signer{}, pacer: newPacer(u.budget(ca.P256))}
}

// notBuilt returns the error for a service whose build tag is missing.
func notBuilt(tag string) error {
	return fmt.Errorf("this binary was built without support for this KMS; rebuild with `make build TAGS=%s`", tag)
}

// Generate has the service create a key, and waits until that key signs. If it never does, Generate deletes it.
func (s *Store) Generate(ctx context.Context, kt ca.KeyType) (string, error) {
	if s.closed.Load() {
		return "", keys.ErrClosed
	}
	switch kt {
	case ca.P256, ca.P384, ca.RSA:
	default:
		return "", fmt.Errorf("generating key: cloud KMS supports key types p256, p384 and rsa, not %s", kt)
	}
	creating, cancel := context.WithTimeout(ctx, callTimeout)
	defer cancel()
	ref, err := s.service.create(creating, kt)
	if err != nil {
		err = fmt.Errorf("generating key in %s: %w", s.uri, err)
	} else {
		err = s.awaitKey(ctx, ref, kt)
	}
	if err != nil && ref != "" {
		// Nothing refers to the key yet, so nothing else would ever delete it.
		ctx, cancel := context.WithTimeout(context.WithoutCancel(ctx), callTimeout)
		defer cancel()
		if cleanup := untilSettled(ctx, func() error { return s.service.destroy(ctx, ref) }); cleanup != nil {
			return "", fmt.Errorf("%w; delete the unused key %s manually: %v", err, ref, cleanup)
		}
	}
	if err != nil {
		return "", err
	}
	return ref, nil
}

// Open returns a signer whose calls are paced to stay within the quota.
func (s *Store) Open(ctx context.Context, ref string) (crypto.Signer, error) {
	if s.closed.Load() {
		return nil, keys.ErrClosed
	}
	ctx, cancel := context.WithTimeout(ctx, callTimeout)
	defer cancel()
	key, err := s.signer(ctx, ref)
	if err != nil {
		return nil, err
	}
	return &signer{s, ref, key}, nil
}

// signer returns the service's signer for a key. Only the first call for a key contacts the service.
func (s *Store) signer(ctx context.Context, ref string) (crypto.Signer, error) {
	s.mu.Lock()
	key := s.opened[ref]
	s.mu.Unlock()
	if key != nil {
		return key, nil
	}
	err := s.paced(func() (err error) {
		key, err = s.service.open(ctx, ref)
		return err
	})
	if err != nil {
		return nil, fmt.Errorf("opening key %.200q in %s: %w", ref, s.uri, err)
	}
	if kt, err := ca.TypeOf(key.Public()); err == nil {
		s.pacer.lower(s.uri.budget(kt))
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	s.opened[ref] = key
	return key, nil
}

// paced makes a call that counts against the quota.
func (s *Store) paced(call func() error) error {
	return s.pacer.do(func() error {
		err := call()
		if err != nil && s.service.throttled(err) {
			return keys.ErrThrottled
		}
		return err
	})
}

// Delete implements keys.Store. Services delete a key only after some days, during which an admin can restore it.
func (s *Store) Delete(ctx context.Context, ref string) error {
	if s.closed.Load() {
		return keys.ErrClosed
	}
	s.mu.Lock()
	delete(s.opened, ref)
	s.mu.Unlock()
	ctx, cancel := context.WithTimeout(ctx, callTimeout)
	defer cancel()
	if err := s.service.destroy(ctx, ref); err != nil && !errors.Is(err, keys.ErrNotFound) {
		return fmt.Errorf("deleting key %.200q in %s: %w", ref, s.uri, err)
	}
	return nil
}

// Close disables all of the store's signers.
func (s *Store) Close() error {
	if s.closed.Swap(true) {
		return nil
	}
	return s.service.Close()
}

// signer is a key in the service.
type signer struct {
	store *Store
	ref   string
	key   crypto.Signer
}

func (s *signer) Public() crypto.PublicKey { return s.key.Public() }

func (s *signer) Sign(random io.Reader, digest []byte, opts crypto.SignerOpts) ([]byte, error) {
	if s.store.closed.Load() {
		return nil, keys.ErrClosed
	}
	var sig []byte
	err := s.store.paced(func() (err error) {
		sig, err = s.key.Sign(random, digest, opts)
		return err
	})
	if err != nil {
		return nil, fmt.Errorf("signing with key %s in %s: %w", s.ref, s.store.uri, err)
	}
	return sig, nil
}

// Format hides the signer's fields when it is printed.
func (s *signer) Format(f fmt.State, _ rune) { fmt.Fprintf(f, "cloud KMS signer, %T", s.Public()) }

// awaitKey waits until a new key signs. AWS KMS is eventually consistent: for a while, any call may report the key
// missing, or be denied.
func (s *Store) awaitKey(ctx context.Context, ref string, kt ca.KeyType) error {
	ctx, cancel := context.WithTimeout(ctx, settleTimeout)
	defer cancel()
	return untilSettled(ctx, func() error {
		ctx, cancel := context.WithTimeout(ctx, callTimeout)
		defer cancel()
		key, err := s.signer(ctx, ref)
		if err != nil {
			return err
		}
		if got, err := ca.TypeOf(key.Public()); err != nil || got != kt {
			return fmt.Errorf("generating key in %s: created key %s has type %s instead of %s", s.uri, ref, got, kt)
		}
		return keys.Check(key)
	})
}

// untilSettled retries f with backoff while it returns keys.ErrNotFound, keys.ErrThrottled or errUnsettled.
func untilSettled(ctx context.Context, f func() error) error {
	retry := backoff.Backoff{Initial: 100 * time.Millisecond, Max: 2 * time.Second}
	for {
		err := f()
		if !errors.Is(err, keys.ErrNotFound) && !errors.Is(err, keys.ErrThrottled) && !errors.Is(err, errUnsettled) {
			return err
		}
		if !clock.Sleep(ctx, retry.Next()) {
			return err
		}
	}
}
