package jwtsvid

import (
	"bytes"
	"context"
	"crypto/ecdsa"
	"crypto/ed25519"
	"crypto/rsa"
	"encoding/json"
	"errors"
	"fmt"
	"log/slog"
	"maps"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/go-jose/go-jose/v4"
	"google.golang.org/protobuf/proto"

	"github.com/chancery-project/chancery/api/chanceryv1"
	"github.com/chancery-project/chancery/internal/clock"
	"github.com/chancery-project/chancery/internal/strictjson"
	"github.com/chancery-project/chancery/sync/client"
	"github.com/chancery-project/chancery/trust"
	"github.com/chancery-project/chancery/trust/endorsement"
	"github.com/chancery-project/chancery/trust/spiffebundle"
)

const (
	fileFormat = 1
	maxFile    = 8 << 20
	// firstWait is how long a caller waits for the first bundles.
	firstWait = 3 * time.Second
	// absenceWait is how long JWT bundles may follow a stream's first update, which a server sends before it has read
	// the subscription. A server without keys sends none.
	absenceWait = 2 * time.Second

	signaturePrefix = "chancery jwt bundles v1\n" // see SignedJWTBundles; it must never change

	minRSABits = 2048 // RFC 7518, sections 3.3 and 3.5
)

// Bundles is the table of JWT keys. It holds the newest set that the pinned bundle key has signed, also across
// restarts. It implements client.JWTBundles, and is safe for concurrent use.
type Bundles struct {
	pinned  func() ed25519.PublicKey
	file    client.CacheFile
	current atomic.Pointer[keySets]

	mu      sync.Mutex // serializes changes, and guards unsaved
	unsaved *bundlesFile
}

// keySets is an immutable version of the table.
type keySets struct {
	known    bool // false until a server or the file has said which keys there are
	version  uint64
	signer   []byte                                      // the bundle key; each has its own versions
	keys     map[trust.Domain]map[string]jose.JSONWebKey // by key ID
	encoded  map[trust.Domain][]byte                     // the same keys as JWK sets
	replaced chan struct{}
}

// bundlesFile is the stored format.
type bundlesFile struct {
	Format    int    `json:"format"`
	Bundles   []byte `json:"bundles"`
	Signature []byte `json:"signature"`
	Key       []byte `json:"key"`
}

// OpenBundles loads a file, which may be missing, or "" for memory only. pinned returns the bundle key, or nil.
func OpenBundles(file string, pinned func() ed25519.PublicKey, logger *slog.Logger) *Bundles {
	b := &Bundles{pinned: pinned, file: client.CacheFile{
		Path: file, Logger: logger,
		ReadFailed: "cannot load the stored JWT bundles; no JWT-SVID is valid until a server sends them",
		Lost:       "cannot save the JWT bundles; after a restart, no JWT-SVID is valid until a server sends them",
	}}
	b.current.Store(&keySets{replaced: make(chan struct{})})
	b.file.Read(maxFile, func(data []byte) error {
		var f bundlesFile
		if err := strictjson.Kept(data, maxFile, fileFormat, &f, &f.Format); err != nil {
			return err
		}
		sets, err := b.parse(&f)
		if err == nil {
			b.current.Store(sets)
		}
		return err
	})
	return b
}

// Take verifies signed bundles, and adopts them if they are the first, have a higher version, or are signed by a new
// bundle key. Other bundles are an error unless they have the present keys. m is nil if an update has no JWT bundles.
func (b *Bundles) Take(m *chanceryv1.SignedJWTBundles) error {
	b.mu.Lock()
	defer b.mu.Unlock()
	defer b.save()
	old := b.current.Load()
	if m == nil { // only a signed set can remove keys
		if !old.known {
			time.AfterFunc(absenceWait, b.assumeNone)
		}
		return nil
	}
	f := &bundlesFile{fileFormat, m.GetBundles(), m.GetSignature(), m.GetKey()}
	next, err := b.parse(f)
	switch {
	case err != nil:
		return err
	case !old.known || next.version > old.version || !bytes.Equal(next.signer, old.signer):
		b.unsaved = f
		b.replace(next)
		return nil
	case maps.EqualFunc(next.encoded, old.encoded, bytes.Equal):
		return nil
	case next.version < old.version:
		return trust.NewOlder(fmt.Sprintf(
			"the JWT bundles are from document version %d; version %d was already seen", next.version, old.version))
	}
	return fmt.Errorf("the same key signed two different sets of JWT bundles of version %d", next.version)
}

// assumeNone concludes that there are no keys, unless some have arrived.
func (b *Bundles) assumeNone() {
	b.mu.Lock()
	defer b.mu.Unlock()
	if !b.current.Load().known {
		b.replace(&keySets{known: true, replaced: make(chan struct{})})
	}
}

func (b *Bundles) replace(next *keySets) { close(b.current.Swap(next).replaced) }

// save writes unsaved bundles before they are acknowledged. The next Take retries a failed write. mu is held.
func (b *Bundles) save() {
	if b.unsaved == nil {
		return
	}
	// A restart must not bring back a tainted key.
	if b.file.WriteOrRemove(func() ([]byte, error) { return json.Marshal(b.unsaved) }) {
		b.unsaved = nil
	}
}

// Version returns the document version of the current bundles, or 0 if there are none.
func (b *Bundles) Version() uint64 { return b.current.Load().version }

// await returns the current keys once they meet a condition, or after a timeout.
func (b *Bundles) await(ctx context.Context, timeout time.Duration, met func(*keySets) bool) *keySets {
	sets := b.current.Load()
	if met(sets) {
		return sets
	}
	ctx, cancel := context.WithTimeout(ctx, timeout)
	defer cancel()
	for ; !met(sets); sets = b.current.Load() {
		if !clock.Await(ctx, sets.replaced) {
			return sets
		}
	}
	return sets
}

// first waits briefly for the first bundles: a workload that starts with the agent would otherwise reject valid tokens.
func (b *Bundles) first(ctx context.Context) *keySets {
	return b.await(ctx, firstWait, func(s *keySets) bool { return s.known })
}

func (s *keySets) has(domain trust.Domain, keyID string) bool {
	_, ok := s.keys[domain][keyID]
	return ok
}

func (f *bundlesFile) verify(pinned ed25519.PublicKey) error {
	switch {
	case !endorsement.IsKey(pinned):
		return errors.New("JWT bundles: no bundle key is pinned")
	case !bytes.Equal(pinned, f.Key):
		return fmt.Errorf("JWT bundles: signed by key %s, but the pinned key is %s",
			trust.KeyFingerprint(f.Key), trust.KeyFingerprint(pinned))
	case !endorsement.VerifyText(pinned, append([]byte(signaturePrefix), f.Bundles...), f.Signature):
		return errors.New("JWT bundles: invalid signature")
	}
	return nil
}

// parse verifies and decodes signed bundles.
func (b *Bundles) parse(f *bundlesFile) (*keySets, error) {
	if err := f.verify(b.pinned()); err != nil {
		return nil, err
	}
	var m chanceryv1.JWTBundles
	if err := proto.Unmarshal(f.Bundles, &m); err != nil {
		return nil, fmt.Errorf("reading JWT bundles: %w", err)
	}
	sets := &keySets{
		known: true, version: m.GetVersion(), signer: f.Key, replaced: make(chan struct{}),
		keys: map[trust.Domain]map[string]jose.JSONWebKey{}, encoded: map[trust.Domain][]byte{},
	}
	for _, bundle := range m.GetBundles() {
		if err := sets.add(bundle); err != nil {
			return nil, fmt.Errorf("reading the JWT bundle of %.255q: %w", bundle.GetTrustDomain(), err)
		}
	}
	return sets, nil
}

// add decodes one trust domain's keys. It skips those that cannot verify a JWT-SVID, as RFC 7517 asks, so that a
// federated domain cannot block the updates of the others.
func (s *keySets) add(m *chanceryv1.JWTBundle) error {
	domain, err := trust.ParseDomain(m.GetTrustDomain())
	if err != nil {
		return err
	}
	if s.keys[domain] != nil {
		return fmt.Errorf("%s is listed twice", domain)
	}
	var raw struct {
		Keys []json.RawMessage `json:"keys"`
	}
	if err := json.Unmarshal(m.GetJwks(), &raw); err != nil {
		return err
	}
	keys := map[string]jose.JSONWebKey{}
	for _, entry := range raw.Keys {
		var k jose.JSONWebKey
		if k.UnmarshalJSON(entry) == nil && usable(k) {
			keys[k.KeyID] = jose.JSONWebKey{Key: k.Key, KeyID: k.KeyID} // JOSE libraries skip the use "jwt-svid"
		}
	}
	set := jose.JSONWebKeySet{Keys: []jose.JSONWebKey{}}
	for _, id := range slices.Sorted(maps.Keys(keys)) {
		set.Keys = append(set.Keys, keys[id])
	}
	s.keys[domain] = keys
	s.encoded[domain], err = json.Marshal(set)
	return err
}

// usable reports whether k is a public key for JWT-SVIDs, of a type that their algorithms take.
func usable(k jose.JSONWebKey) bool {
	if k.Use != spiffebundle.UseJWT || k.KeyID == "" {
		return false
	}
	switch key := k.Key.(type) {
	case *ecdsa.PublicKey:
		return true
	case *rsa.PublicKey:
		return key.N.BitLen() >= minRSABits
	}
	return false
}
