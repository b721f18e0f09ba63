package document

import (
	"crypto"
	"crypto/sha256"
	"crypto/x509"
	"encoding/hex"
	"fmt"
	"slices"
	"time"

	"github.com/chancery-project/chancery/ca/keys"
	"github.com/chancery-project/chancery/internal/collect"
	"github.com/chancery-project/chancery/trust"
)

// JWTKey is a key that signs JWT-SVIDs. It is in every bundle from its creation until it is tainted or removed.
type JWTKey struct {
	ID      string      `json:"id"`
	State   JWTKeyState `json:"state"`
	Public  []byte      `json:"public"`        // PKIX
	Key     []byte      `json:"key,omitempty"` // sealed PKCS#8; dropped when the key stops signing
	Created time.Time   `json:"created"`
	Since   time.Time   `json:"since"` // when it entered its state
	// TTL is the longest token lifetime that any replica has used with the key.
	TTL time.Duration `json:"ttl"`
	// A prepared or retiring key leaves its state once Replicas lists every live replica and Until has passed. Each
	// replica adds itself when it has acted on the state, and may postpone Until.
	Replicas []string  `json:"replicas,omitempty"`
	Until    time.Time `json:"until,omitzero"`
	// Shared is the document version from which a parent has sent the key to its clusters. Arrived is when the other
	// CAs of the fleet all had the prepared key.
	Shared  uint64    `json:"shared,omitempty"`
	Arrived time.Time `json:"arrived,omitzero"`
}

// JWTKeyState is a step in the life cycle of a JWT key.
type JWTKeyState string

// The states of a JWT key.
const (
	JWTPrepared JWTKeyState = "prepared" // published; does not sign yet
	JWTActive   JWTKeyState = "active"   // signs
	JWTRetiring JWTKeyState = "retiring" // published until its tokens have expired
	JWTTainted  JWTKeyState = "tainted"  // in no bundle; listed so that a restore cannot bring it back
)

// maxTaintedJWTKeys limits the tainted keys that are remembered.
const maxTaintedJWTKeys = 32

// NewJWTKey seals a private key and returns it in the state prepared. line is the lineage's key; see
// Document.LineageKey.
func NewJWTKey(key crypto.Signer, line trust.Domain, s *keys.Sealer, now time.Time) (JWTKey, error) {
	public, err := x509.MarshalPKIXPublicKey(key.Public())
	if err != nil {
		return JWTKey{}, fmt.Errorf("encoding a JWT key: %w", err)
	}
	k := JWTKey{ID: JWTKeyID(public), Public: public, Created: now.UTC()}
	k.Key, err = seal(key, k.context(line), s)
	if err != nil {
		return JWTKey{}, err
	}
	k.Enter(JWTPrepared, now)
	return k, nil
}

// JWTKeyID returns the ID of a public key in PKIX.
func JWTKeyID(public []byte) string {
	sum := sha256.Sum256(public)
	return hex.EncodeToString(sum[:16])
}

// context returns the associated data of the sealed key. Changing the text makes stored keys unreadable.
func (k *JWTKey) context(line trust.Domain) string {
	return fmt.Sprintf("jwt key %s of %s", k.ID, line)
}

// Open unseals the private key.
func (k *JWTKey) Open(line trust.Domain, s *keys.Sealer) (crypto.Signer, error) {
	return unseal(k.Key, k.context(line), s)
}

// Reseal seals the private key again with the primary sealing key.
func (k *JWTKey) Reseal(line trust.Domain, s *keys.Sealer) (err error) {
	k.Key, err = s.Reseal(k.Key, k.context(line))
	return err
}

// Enter moves the key to a state that no replica has confirmed yet.
func (k *JWTKey) Enter(state JWTKeyState, now time.Time) {
	k.State = state
	k.Since = now.UTC()
	k.Replicas = nil
	k.Until = time.Time{}
	k.Arrived = time.Time{}
	if state == JWTRetiring || state == JWTTainted {
		k.Key = nil
	}
}

// JWTKeys are the JWT keys of a lineage, oldest first.
type JWTKeys []JWTKey

// In returns the first JWT key in a state, or nil. At most one is prepared, and at most one is active.
func (all JWTKeys) In(state JWTKeyState) *JWTKey {
	return collect.FindPointer(all, func(k *JWTKey) bool { return k.State == state })
}

// Get returns the JWT key with an ID, or nil.
func (all JWTKeys) Get(id string) *JWTKey {
	return collect.FindPointer(all, func(k *JWTKey) bool { return k.ID == id })
}

// Published returns the JWT keys that belong in bundles, oldest first.
func (all JWTKeys) Published() []JWTKey {
	return slices.DeleteFunc(slices.Clone(all), func(k JWTKey) bool { return k.State == JWTTainted })
}

func (all JWTKeys) countTainted() int { return len(all) - len(all.Published()) }

// taintsMoreThan reports whether a key is tainted that is not tainted in before.
func (all JWTKeys) taintsMoreThan(before JWTKeys) bool {
	return slices.ContainsFunc(all, func(k JWTKey) bool {
		earlier := before.Get(k.ID)
		return k.State == JWTTainted && (earlier == nil || earlier.State != JWTTainted)
	})
}

// Sequence returns the spiffe_sequence of the lineage's bundles, which grows when their roots or JWT keys change.
func (s *DomainState) Sequence() uint64 { return s.Generation + s.JWTChanges }

// AddJWTKey publishes a key.
func (s *DomainState) AddJWTKey(k JWTKey) {
	s.JWTKeys = append(s.JWTKeys, k)
	s.JWTChanges++
}

// DropJWTKey removes a key.
func (s *DomainState) DropJWTKey(id string) {
	s.JWTKeys = slices.DeleteFunc(s.JWTKeys, func(k JWTKey) bool { return k.ID == id })
	s.JWTChanges++
}

// ClearJWTKeys removes the JWT keys and their counter, without lowering Sequence. It raises the bundle's generation,
// so it must not be called during a rotation.
func (s *DomainState) ClearJWTKeys() {
	s.Generation = s.Sequence() + 1
	s.JWTChanges = 0
	s.JWTKeys = nil
}

// TaintJWTKey withdraws a key from all bundles, and reports whether it was published. Pointers to keys become invalid.
func (s *DomainState) TaintJWTKey(id string, now time.Time) bool {
	k := s.JWTKeys.Get(id)
	if k == nil || k.State == JWTTainted {
		return false
	}
	k.Enter(JWTTainted, now)
	s.JWTChanges++
	if s.JWTKeys.countTainted() > maxTaintedJWTKeys {
		s.DropJWTKey(s.JWTKeys.In(JWTTainted).ID)
	}
	return true
}

// taintJWTKeys withdraws every key. An attacker who obtained a root's or an issuer's key may have these too.
func (s *DomainState) taintJWTKeys(now time.Time) {
	for _, k := range s.JWTKeys.Published() {
		s.TaintJWTKey(k.ID, now)
	}
}

func cloneJWTKeys(keys []JWTKey) []JWTKey {
	keys = slices.Clone(keys)
	for i := range keys {
		keys[i].Replicas = slices.Clone(keys[i].Replicas)
	}
	return keys
}
