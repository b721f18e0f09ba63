package client

import (
	"bytes"
	"cmp"
	"context"
	"crypto/ed25519"
	"crypto/sha256"
	"crypto/x509"
	"encoding/json"
	"errors"
	"fmt"
	"io/fs"
	"log/slog"
	"slices"
	"sync"
	"time"

	"google.golang.org/protobuf/proto"

	"github.com/chancery-project/chancery/api/chanceryv1"
	"github.com/chancery-project/chancery/internal/collect"
	"github.com/chancery-project/chancery/internal/durable"
	"github.com/chancery-project/chancery/internal/strictjson"
	"github.com/chancery-project/chancery/trust"
	"github.com/chancery-project/chancery/trust/endorsement"
)

// Terms of the pinned trust state. The bundle key is the CA's key that signs bundles, and a pin is a key's fingerprint.
// A server is endorsed if the bundle key has signed for its certificate. A bundle key is overruled when the recovery
// key or a new configured pin replaces it; what it signed may then come from a thief. Each change of the key starts a
// new epoch, and bundle generations are compared only within an epoch.

const (
	pinnedFormat = 1
	// maxLeft limits how many removed roots are remembered.
	maxLeft       = 64
	maxPinnedFile = 2*trust.MaxSignedBundle + 64<<10
)

// PinnedTrustConfig configures a PinnedTrust.
type PinnedTrustConfig struct {
	File   string // empty: memory only
	Domain trust.Domain
	Logger *slog.Logger // nil: nothing is logged
	// RootsFile is the file with the configured roots, if any. If that name with .pin appended exists, it holds the CA
	// pin, and only servers that this key has endorsed are trusted, even at first contact.
	RootsFile string
	// Pin is the CA pin, in place of that file. Bundles that its key has signed are accepted from the first contact.
	Pin string
	// UpdateRoots rewrites RootsFile with each saved bundle. It is for an enrolled machine, where nobody else does. With
	// outdated roots, the agent could verify no server after losing File.
	UpdateRoots bool
	// ReadOnly keeps all changes in memory.
	ReadOnly bool
}

// PinnedTrust is an agent's pinned trust state: the bundle key pinned at the first contact with a verified server, and
// the newest bundle signed by that key. It persists across restarts. From then on, bundles without that signature and
// older bundles are rejected, so an impostor cannot change the roots. Only the CA's key history, or a new pin in the
// pin file, changes the key. It is not a trust anchor in the sense of RFC 5280. It is safe for concurrent use.
type PinnedTrust struct {
	config   PinnedTrustConfig
	unpinned sync.Once // warns of a server that only a shared root identifies

	mu      sync.Mutex        // guards all below
	key     ed25519.PublicKey // that signed the bundle
	signed  trust.SignedBundle
	bundle  *trust.Bundle       // parsed from signed; nil before the first
	removed [][sha256.Size]byte // roots removed from the bundle, newest last
	dirty   bool                // there are unsaved changes

	endorsed bool // the stored bundle requires servers to be endorsed

	keys      keyState          // the keys that are accepted now; see pinned_keys.go
	keysDirty bool              // keys has unsaved changes
	former    string            // the pin before the last planned rotation; a server that is behind still has that key
	resumed   endorsement.Trust // the value that ResumeKeys adopted last
	era       context.Context   // canceled and replaced when the bundle key is overruled
	endEra    context.CancelFunc
}

// pinnedFile is the stored format.
type pinnedFile struct {
	Format int `json:"format"`
	// The bundle key and the newest bundle that it has signed.
	Bundle    []byte `json:"bundle"`
	Signature []byte `json:"signature"`
	Key       []byte `json:"key"`
	// SHA-256 of roots that an earlier bundle had and this one has not.
	Left [][]byte `json:"left,omitempty"`
}

// OpenPinnedTrust loads the pinned trust state. An unreadable or invalid file is logged and ignored; the key is then
// pinned again from the next verified server.
func OpenPinnedTrust(c PinnedTrustConfig) *PinnedTrust {
	c.Logger = cmp.Or(c.Logger, slog.New(slog.DiscardHandler))
	a := &PinnedTrust{config: c}
	a.era, a.endEra = context.WithCancel(context.Background())
	err := a.load()
	if err != nil && !errors.Is(err, fs.ErrNotExist) {
		c.Logger.Error(
			"cannot load the pinned trust state; the bundle key will be pinned again from the next server that "+
				"verifies against serverRoots",
			"file", c.File, "reason", err.Error())
	}
	a.configure(c.Pin)
	return a
}

// load reads the bundle file, and then the file of learned keys.
func (a *PinnedTrust) load() error {
	if a.config.File == "" {
		return nil
	}
	data, err := strictjson.Read(a.config.File, maxPinnedFile)
	if err != nil {
		return err
	}
	if err := a.parse(data); err != nil {
		return err
	}
	if err := a.loadKeys(); err != nil {
		a.config.Logger.Error("cannot load the learned keys; the next server's key history replaces them",
			"file", a.keysPath(), "reason", err.Error())
	}
	return nil
}

// parse loads a file, strictly.
func (a *PinnedTrust) parse(data []byte) error {
	var c pinnedFile
	if err := strictjson.Kept(data, maxPinnedFile, pinnedFormat, &c, &c.Format); err != nil {
		return err
	}
	if len(c.Left) > maxLeft {
		return fmt.Errorf("%d removed roots; the limit is %d", len(c.Left), maxLeft)
	}
	signed := trust.SignedBundle{Bundle: c.Bundle, Signature: c.Signature, Key: c.Key}
	if err := signed.Verify(nil); err != nil {
		return err
	}
	bundle, endorsed, err := a.read(signed)
	if err != nil {
		return err
	}
	var left [][sha256.Size]byte
	for _, l := range c.Left {
		if len(l) != sha256.Size {
			return fmt.Errorf("invalid root hash of %d bytes", len(l))
		}
		left = append(left, [sha256.Size]byte(l))
	}
	a.key = signed.Key
	a.signed = signed
	a.bundle = bundle
	a.endorsed = endorsed
	a.removed = left
	a.keys.Pin = trust.KeyFingerprint(a.key)
	return nil
}

// read parses a signed bundle without verifying it, and reports whether it requires endorsed servers.
func (a *PinnedTrust) read(s trust.SignedBundle) (_ *trust.Bundle, endorsed bool, _ error) {
	var b chanceryv1.Bundle
	if err := proto.Unmarshal(s.Bundle, &b); err != nil {
		return nil, false, fmt.Errorf("reading signed bundle: %w", err)
	}
	bundle, err := ParseBundle(a.config.Domain, &b)
	return bundle, b.GetServersEndorsed(), err
}

// maxMigrationBundles limits the CA's other trust domains.
const maxMigrationBundles = 100

// ParseBundle parses a bundle and its migration bundles. The domain must be among them, but need not be the primary
// one, which a migration changes.
func ParseBundle(domain trust.Domain, b *chanceryv1.Bundle) (*trust.Bundle, error) {
	roots, err := ParseCertificates(b.GetRoots())
	if err != nil {
		return nil, fmt.Errorf("reading bundle: %w", err)
	}
	own, err := trust.ParseDomain(b.GetTrustDomain())
	if err != nil {
		return nil, fmt.Errorf("reading bundle: %w", err)
	}
	bundle, err := trust.NewBundle(own, b.GetGeneration(), roots)
	if err != nil {
		return nil, err
	}
	migrationBundles, err := parseMigrationBundles(b)
	if err != nil {
		return nil, fmt.Errorf("reading bundle of %s: %w", own, err)
	}
	if bundle, err = bundle.WithMigrationBundles(migrationBundles...); err != nil {
		return nil, err
	}
	if bundle.Of(domain) == nil {
		return nil, fmt.Errorf("the server returned the bundle of %q; expected %s", own, domain)
	}
	if len(b.GetFollowedRoots()) == 0 {
		return bundle, nil
	}
	followed, err := ParseCertificates(b.GetFollowedRoots())
	if err != nil {
		return nil, fmt.Errorf("reading the followed roots of %s: %w", own, err)
	}
	return bundle.WithFollowed(followed)
}

func parseMigrationBundles(b *chanceryv1.Bundle) ([]*trust.Bundle, error) {
	if n := len(b.GetKin()); n > maxMigrationBundles {
		return nil, fmt.Errorf("%d migration bundles; the limit is %d", n, maxMigrationBundles)
	}
	var out []*trust.Bundle
	for i, k := range b.GetKin() {
		d, err := trust.ParseDomain(k.GetTrustDomain())
		if err != nil {
			return nil, fmt.Errorf("migration bundle %d: %w", i, err)
		}
		if i > 0 && d.String() <= b.GetKin()[i-1].GetTrustDomain() {
			return nil, fmt.Errorf("migration bundle %d: %s follows %s; trust domains must be sorted and unique",
				i, d, b.GetKin()[i-1].GetTrustDomain())
		}
		var roots []*x509.Certificate
		if len(k.GetRoots()) > 0 { // a former domain has none
			if roots, err = ParseCertificates(k.GetRoots()); err != nil {
				return nil, fmt.Errorf("migration bundle %s: %w", d, err)
			}
		}
		one, err := trust.NewBundle(d, b.GetGeneration(), roots)
		if err != nil {
			return nil, err
		}
		out = append(out, one)
	}
	return out, nil
}

// ParseCertificates parses the DER certificates of a response: at least one, and at most trust.MaxCertificates.
func ParseCertificates(ders [][]byte) ([]*x509.Certificate, error) {
	if len(ders) == 0 || len(ders) > trust.MaxCertificates {
		return nil, fmt.Errorf("%d certificates; expected 1 to %d", len(ders), trust.MaxCertificates)
	}
	return collect.TryMap(ders, x509.ParseCertificate)
}

// signedOf converts a signed bundle from its protobuf form.
func signedOf(s *chanceryv1.SignedBundle) trust.SignedBundle {
	return trust.SignedBundle{Bundle: s.GetBundle(), Signature: s.GetSignature(), Key: s.GetKey()}
}

// Take accepts a bundle from a verified server. A signed bundle must verify with the pinned key; if none is pinned yet,
// its key is pinned now. An unsigned bundle is accepted only while no key is pinned, and only for the configured trust
// domain.
func (a *PinnedTrust) Take(plain *chanceryv1.Bundle, signed *chanceryv1.SignedBundle) (*trust.Bundle, error) {
	a.mu.Lock()
	defer a.mu.Unlock()
	if signed == nil {
		if a.key != nil {
			return nil, fmt.Errorf("the bundle is not signed; expected a signature by the pinned key %s%s",
				trust.KeyFingerprint(a.key), a.remedy())
		}
		bundle, err := ParseBundle(a.config.Domain, plain)
		if err == nil && bundle.Domain() != a.config.Domain {
			return nil, fmt.Errorf(
				"the server returned the bundle of %q; expected %s, because no signed bundle shows a trust domain "+
					"migration", bundle.Domain(), a.config.Domain)
		}
		return bundle, err
	}
	bundle, _, err := a.take(signed)
	return bundle, err
}

// TakeAnswer is Take for the bundle that came with an SVID. If that bundle is older than the newest one, the SVID is
// verified against the newest, so that a server that is slightly behind fails no renewal. If verification fails, the
// server missed a change of roots, and the error is a *trust.Older.
func (a *PinnedTrust) TakeAnswer(
	chain []*x509.Certificate, plain *chanceryv1.Bundle, signed *chanceryv1.SignedBundle,
) (*trust.Bundle, error) {
	bundle, err := a.Take(plain, signed)
	older, is := errors.AsType[*trust.Older](err)
	newest := a.Bundle()
	if !is || newest == nil {
		return bundle, err
	}
	if _, _, err := trust.Verify(chain, trust.Only(newest), time.Now()); err != nil {
		return nil, trust.NewOlder(fmt.Sprintf(
			"%s, and the issued certificate does not verify against the newer roots: %v", older, err))
	}
	return newest, nil
}

// Offer accepts a bundle from an unverified peer if the pinned key signed it, and reports whether it is newer.
func (a *PinnedTrust) Offer(signed *chanceryv1.SignedBundle) (newer bool, err error) {
	a.mu.Lock()
	defer a.mu.Unlock()
	if a.key == nil && a.config.Pin == "" {
		return false, errors.New("no bundle key is pinned")
	}
	_, newer, err = a.take(signed)
	return newer, err
}

// take verifies a signed bundle and keeps it if it is newer. The caller holds mu.
func (a *PinnedTrust) take(m *chanceryv1.SignedBundle) (b *trust.Bundle, newer bool, err error) {
	s := signedOf(m)
	history := m.GetKeyHistory()
	sameHistory := bytes.Equal(history, a.keys.History)
	a.follow(history)
	sameBundle := a.bundle != nil && bytes.Equal(s.Bundle, a.signed.Bundle) && bytes.Equal(s.Key, a.key) &&
		bytes.Equal(s.Signature, a.signed.Signature)
	// The common case: nothing has changed, so there is nothing to verify. A failed write is retried.
	if sameBundle && sameHistory && !a.keys.Overruled {
		a.save()
		return a.bundle, false, nil
	}
	if err := cmp.Or(s.Verify(nil), a.checkKey(s.Key)); err != nil {
		return nil, false, err
	}
	b, endorsed, err := a.read(s)
	if err != nil {
		return nil, false, err
	}
	if b, newer, err = a.order(b, s.Key); err != nil {
		return nil, false, err
	}
	// This is the first contact. The history could not be followed above, because no key was pinned yet.
	if a.bundle == nil {
		a.keys.Pin = trust.KeyFingerprint(s.Key)
		a.config.Logger.Info("pinned the bundle key",
			"key", a.keys.Pin, "trust_domain", a.config.Domain.String(), "file", a.config.File)
		a.follow(history)
	}
	// Keep a newer bundle. Within one generation, keep a bundle only if it starts to require endorsed servers: anyone
	// could replay the earlier bundle to drop that requirement again.
	if newer || (endorsed && !a.endorsed) {
		a.recordRemoved(b)
		a.keysDirty = a.keysDirty || a.keys.Overruled || !bytes.Equal(a.key, s.Key)
		a.key = bytes.Clone(s.Key)
		a.signed = s
		a.bundle = b
		a.endorsed = endorsed
		a.dirty = true
		a.keys.Overruled = false
	}
	// Store a new key history only if it ends at the key that signed this bundle.
	if h, err := endorsement.ParseHistory(history); !sameHistory && err == nil && bytes.Equal(h.Last().Key, s.Key) {
		a.keys.History = bytes.Clone(history)
		a.keysDirty = true
	}
	a.save()
	return b, newer, nil
}

// order compares a verified bundle with the stored one, and returns it with its epoch. It fails for an older or a
// conflicting bundle. A key signs only after its predecessor has stopped, so its first bundle is newer than any of the
// predecessor's. The caller holds mu.
func (a *PinnedTrust) order(b *trust.Bundle, key []byte) (_ *trust.Bundle, newer bool, _ error) {
	switch stored := a.bundle; {
	case stored == nil:
		return b, true, nil
	case !bytes.Equal(key, a.key) || a.keys.Overruled:
		return b.WithEpoch(stored.Epoch() + 1), true, nil
	case b.Generation() < stored.Generation():
		return nil, false, trust.NewOlder(fmt.Sprintf(
			"the roots are from bundle generation %d; generation %d was already seen", b.Generation(), stored.Generation()))
	case b.Generation() == stored.Generation() && !b.SameRoots(stored):
		return nil, false, fmt.Errorf("the same key signed two bundles of generation %d with different roots%s",
			b.Generation(), a.remedy())
	default:
		return b.WithEpoch(stored.Epoch()), b.Generation() > stored.Generation(), nil
	}
}

// recordRemoved records the roots that a new bundle removes. The caller holds mu.
func (a *PinnedTrust) recordRemoved(next *trust.Bundle) {
	in := collect.Set(next.All(), func(r *x509.Certificate) [sha256.Size]byte { return sha256.Sum256(r.Raw) })
	a.removed = slices.DeleteFunc(a.removed, func(l [sha256.Size]byte) bool { return in[l] })
	if a.bundle == nil {
		return
	}
	for _, r := range a.bundle.All() {
		if sum := sha256.Sum256(r.Raw); !in[sum] {
			a.removed = append(a.removed, sum)
		}
	}
	a.removed = a.removed[max(0, len(a.removed)-maxLeft):]
}

// save writes unsaved changes. After a failure they stay in effect in memory, and the next bundle retries the write.
// The caller holds mu.
func (a *PinnedTrust) save() {
	if a.config.File == "" || a.config.ReadOnly || a.bundle == nil {
		return
	}
	var err error
	if a.dirty {
		err = a.saveBundle()
		a.dirty = err != nil && !errors.Is(err, durable.ErrHangs)
	}
	if a.keysDirty && !a.dirty {
		err = a.saveKeys()
		a.keysDirty = err != nil && !errors.Is(err, durable.ErrHangs)
	}
	if err != nil {
		a.config.Logger.Error("cannot save the pinned trust state; a restart would load the previous bundle",
			"file", a.config.File, "reason", err.Error())
	}
}

// saveBundle writes the bundle file. The caller holds mu.
func (a *PinnedTrust) saveBundle() error {
	c := pinnedFile{Format: pinnedFormat, Bundle: a.signed.Bundle, Signature: a.signed.Signature, Key: a.signed.Key}
	for _, l := range a.removed {
		c.Left = append(c.Left, l[:])
	}
	if err := writeJSON(a.config.File, &c); err != nil || !a.config.UpdateRoots {
		return err
	}
	path := a.config.RootsFile
	roots := a.bundle.PEM()
	return durable.Bounded(path, func() error { return durable.ReplaceShared(path, roots, 0o644) })
}

// writeJSON replaces a file atomically, without waiting long for a disk that hangs.
func writeJSON(path string, content any) error {
	data, err := json.Marshal(content)
	if err != nil {
		return err
	}
	return durable.Bounded(path, func() error { return durable.Replace(path, append(data, '\n'), 0o600) })
}

// pinRemedy says what to do if a server has another key. It advises a new pin where there can be a pin file, because
// removing the state file would also make the agent accept a thief's key.
func (a *PinnedTrust) pinRemedy() string {
	if a.config.RootsFile == "" {
		return a.remedy()
	}
	return fmt.Sprintf("; if the CA's key was replaced on purpose, run `chancery machine ca-pin` on a server that you "+
		"trust, and write its output to %s", endorsement.PinFile(a.config.RootsFile))
}

// remedy says what to do if the CA was replaced on purpose.
func (a *PinnedTrust) remedy() string {
	if a.config.File == "" {
		return ""
	}
	return fmt.Sprintf("; if the authority was replaced on purpose, stop the agent, remove %s, and start it again",
		a.config.File)
}

// Pinned reports whether a bundle key is pinned.
func (a *PinnedTrust) Pinned() bool {
	a.mu.Lock()
	defer a.mu.Unlock()
	return a.key != nil || a.config.Pin != ""
}

// Key returns the bundle key that signed the newest bundle; nil if there is none, or if that key was overruled. Callers
// must not change it.
func (a *PinnedTrust) Key() ed25519.PublicKey {
	a.mu.Lock()
	defer a.mu.Unlock()
	if a.keys.Overruled {
		return nil
	}
	return a.key
}

// Bundle returns the newest bundle that the pinned key has signed; nil if there is none.
func (a *PinnedTrust) Bundle() *trust.Bundle {
	a.mu.Lock()
	defer a.mu.Unlock()
	return a.bundle
}

// HasLeft reports whether a root was removed from the bundle. Such a root is no longer trusted, even if a file still
// lists it.
func (a *PinnedTrust) HasLeft(root *x509.Certificate) bool {
	a.mu.Lock()
	defer a.mu.Unlock()
	return slices.Contains(a.removed, sha256.Sum256(root.Raw))
}

// unsaved says which file lacks the newest bundle, or returns "". It first retries the write if the disk works again.
func (a *PinnedTrust) unsaved() string {
	a.mu.Lock()
	defer a.mu.Unlock()
	if a.dirty && (durable.Prefixes{a.config.File}).Retry() == nil { // the disk works again
		a.save()
	}
	if !a.dirty {
		return ""
	}
	return "cannot write " + a.config.File
}
