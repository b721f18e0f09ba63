package document

import (
	"bytes"
	"cmp"
	"context"
	"crypto"
	"crypto/ed25519"
	"crypto/rand"
	"encoding/hex"
	"fmt"
	"slices"
	"time"

	"github.com/chancery-project/chancery/ca/keys"
	"github.com/chancery-project/chancery/trust"
	"github.com/chancery-project/chancery/trust/endorsement"
)

// The first bundle key is sealed in the document. A rotation creates its successor like any other key, so in the key
// store if there is one. DomainState.KeyHistory leads clients from each key to the next.

// MakeBundleKey generates the bundle key if the document has none, and reports whether it did.
func MakeBundleKey(d *Document, td trust.Domain, s *keys.Sealer) (bool, error) {
	state := d.State(td)
	if state.BundleKey != nil {
		return false, nil
	}
	var err error
	state.BundleKey, err = newBundleKey(td, s)
	return err == nil, err
}

// ReplaceCredential gives a cluster a new key with which it authenticates at its parent CA. Agents pin only the bundle
// key, so they are not affected.
func (d *Document) ReplaceCredential(td trust.Domain, s *keys.Sealer) (err error) {
	d.State(td).Credential, err = newBundleKey(td, s)
	return err
}

// CurrentCredential returns the key with which a cluster authenticates at its parent, or nil if it has none yet.
func (s *DomainState) CurrentCredential() *BundleKey { return cmp.Or(s.Credential, s.BundleKey) }

func newBundleKey(td trust.Domain, s *keys.Sealer) (*BundleKey, error) {
	_, key, err := ed25519.GenerateKey(rand.Reader)
	if err != nil {
		return nil, fmt.Errorf("generating the bundle key: %w", err)
	}
	return SealBundleKey(key, td, s)
}

// SealBundleKey returns the stored form of a bundle key.
func SealBundleKey(key ed25519.PrivateKey, td trust.Domain, s *keys.Sealer) (*BundleKey, error) {
	b := &BundleKey{Public: endorsement.PublicKey(key), Created: time.Now().UTC().Truncate(time.Second)}
	var err error
	b.Key, err = seal(key, bundleKeyContext(td, b.Public), s)
	if err != nil {
		return nil, err
	}
	return b, nil
}

// bundleKeyContext returns the associated data of the sealed key. Changing the text makes stored keys unreadable.
func bundleKeyContext(td trust.Domain, public []byte) string {
	return fmt.Sprintf("bundle key %s of %s", hex.EncodeToString(public), td)
}

// OpenBundleKey unseals the bundle key and returns its signer. For a key in a key store, see BundleKey.Open.
func OpenBundleKey(b *BundleKey, td trust.Domain, s *keys.Sealer) (*trust.BundleSigner, error) {
	key, err := b.Open(context.Background(), td, s, nil)
	if err != nil {
		return nil, err
	}
	return trust.BundleSignerOf(key), nil
}

// Open returns the private key, which it unseals or opens in the key store. store may be nil.
func (b *BundleKey) Open(
	ctx context.Context, td trust.Domain, s *keys.Sealer, store keys.Store,
) (key crypto.Signer, err error) {
	switch {
	case b.KeyRef == "":
		key, err = unseal(b.Key, bundleKeyContext(td, b.Public), s)
	case store == nil:
		err = fmt.Errorf("bundle key %s is in a key store, as %s; set `keys` in the config to that store. To leave the "+
			"store, put it under `previous.keys`, restart, and run `chancery bundle-key rotate`", b.Pin(), b.KeyRef)
	default:
		key, err = store.Open(ctx, b.KeyRef)
	}
	if err != nil {
		return nil, err
	}
	if !bytes.Equal(endorsement.PublicKey(key), b.Public) {
		return nil, fmt.Errorf("the bundle key of %s does not match its public key %s", td, b.Pin())
	}
	return key, nil
}

// Pin returns the key's fingerprint, or "" if b is nil.
func (b *BundleKey) Pin() string {
	if b == nil {
		return ""
	}
	return trust.KeyFingerprint(b.Public)
}

// NextBundleKey is the successor of the bundle key, which signs nothing until a rotation activates it.
type NextBundleKey struct {
	BundleKey
	Forced bool `json:"forced,omitempty"` // only decoded, because stored documents may have it
}

// bundleKeys returns the bundle key, the credential and the next bundle key, without those that are nil.
func (s *DomainState) bundleKeys() []*BundleKey {
	all := []*BundleKey{s.BundleKey, s.Credential}
	if s.NextBundleKey != nil {
		all = append(all, &s.NextBundleKey.BundleKey)
	}
	return slices.DeleteFunc(all, func(b *BundleKey) bool { return b == nil })
}

// History returns the statements of KeyHistory.
func (s *DomainState) History() endorsement.History {
	h, _ := endorsement.ParseHistory(s.KeyHistory) // the document is authenticated
	return h
}

// AddStatement appends to KeyHistory.
func (s *DomainState) AddStatement(next endorsement.Statement) {
	s.KeyHistory = s.History().With(next).Marshal()
}

// Leads reports whether KeyHistory leads from a pin to the present bundle key. A client that has that pin then accepts
// the key, once it has received the history.
func (s *DomainState) Leads(pin string) bool {
	return s.BundleKey != nil && endorsement.Pinned(pin).Follow(s.KeyHistory).Pin == s.BundleKey.Pin()
}

// SharesBundleKey reports whether the bundle key of one state is that of the other, or has succeeded it.
func (s *DomainState) SharesBundleKey(o *DomainState) bool {
	return s.Leads(o.BundleKey.Pin()) || o.Leads(s.BundleKey.Pin())
}

// PublicBundleKey returns the key that agents pin, or nil.
func (s *DomainState) PublicBundleKey() []byte {
	if s.BundleKey == nil {
		return nil
	}
	return s.BundleKey.Public
}
