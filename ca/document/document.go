package document

import (
	"cmp"
	"crypto/sha256"
	"crypto/x509"
	"encoding/base64"
	"encoding/hex"
	"encoding/json"
	"fmt"
	"maps"
	"slices"
	"time"

	"github.com/chancery-project/chancery/ca/keys"
	"github.com/chancery-project/chancery/ca/store"
	"github.com/chancery-project/chancery/internal/strictjson"
	"github.com/chancery-project/chancery/trust"
	"github.com/chancery-project/chancery/trust/pki"
)

// Document is the authority document: the state that all replicas must agree on. It is kept in a compare-and-swap
// store, authenticated, with sealed keys.
type Document struct {
	Format   int                     `json:"format"`             // see NewestFormat
	Version  uint64                  `json:"version"`            // equals the store's version
	Previous string                  `json:"previous,omitempty"` // hex SHA-256 of the previous version, MAC included
	Domains  map[string]*DomainState `json:"domains"`            // by the first trust domain of each lineage
	Logs     []LogState              `json:"logs"`               // one for each replica
	// Before holds shortened hashes of the versions before Previous, newest first. They let a replica that missed some
	// versions tell a gap from a different history.
	Before []string `json:"before,omitempty"`
	// By names the replica and process that wrote this version, so that no two write the same bytes.
	By       string  `json:"by,omitempty"`
	Leader   *Leader `json:"driver,omitempty"`   // nil before the first term
	Imported *Import `json:"imported,omitempty"` // the last restore
	// Federated holds the bundles of federated trust domains, by name.
	Federated map[string]*FederatedDomain `json:"foreign,omitempty"`
	// Machines holds the machines outside Kubernetes, and JoinTokens the tokens that they enroll with.
	Machines      map[string]*Machine      `json:"machines,omitempty"`      // by name
	JoinTokens    map[string]*JoinToken    `json:"joinTokens,omitempty"`    // by ID
	Registrations map[string]*Registration `json:"registrations,omitempty"` // by ID
	// RegistrationTerms and RegistrationPrograms are only decoded, because stored documents may have them.
	RegistrationTerms    bool `json:"registrationTerms,omitempty"`
	RegistrationPrograms bool `json:"registrationPrograms,omitempty"`
	// DerivedNames makes derived common names the default. Only a new installation sets it, because it changes the user
	// that databases see.
	DerivedNames bool `json:"derivedNames,omitempty"`
	// CrossSigns makes planned root rotations store a cross-certificate by default. Only a new installation sets it.
	CrossSigns bool `json:"crossSigns,omitempty"`
	// UsedTokens holds the digests of the OIDC tokens and certificate proofs that have enrolled a machine, with their
	// expiry.
	UsedTokens map[string]time.Time `json:"usedTokens,omitempty"`
	Evictions  map[string]*Eviction `json:"evictions,omitempty"` // by the machine's name
	// Rows is set once the five maps above have moved to the store's rows. They are then empty.
	Rows *Rows `json:"rows,omitempty"`
	// Purge is zero unless stale machines are purged.
	Purge PurgeWatch `json:"purge,omitzero"`

	// MigratedFrom is the format that the store has, if Decode has migrated the document from it. It is otherwise 0.
	MigratedFrom int `json:"-"`
}

// BundleKey is the key that signs bundles. Agents pin its public key at enrollment, so a stolen root key is not enough
// to give them other roots.
type BundleKey struct {
	Public  []byte    `json:"public"`           // see trust.SignedBundle
	Key     []byte    `json:"key"`              // sealed PKCS#8; empty with KeyRef
	KeyRef  string    `json:"keyRef,omitempty"` // in the key store
	Created time.Time `json:"created"`
}

// New returns an initial document in the newest format, with one unnamed replica and no authorities.
func New() *Document {
	return &Document{
		Format: NewestFormat, Version: 1, Domains: map[string]*DomainState{}, Logs: []LogState{{ID: NewLogID()}},
	}
}

// Add puts an authority into the document: its certificate, followed by those between it and its root, if any. Adding a
// root raises the domain's generation.
func (d *Document) Add(
	td trust.Domain, kind AuthorityKind, key Key, s *keys.Sealer, cert *x509.Certificate, chain ...*x509.Certificate,
) error {
	return d.add(td, kind, StateActive, key, s, cert, chain...)
}

// Prepare adds an issuer that signs no certificate yet.
func (d *Document) Prepare(
	td trust.Domain, key Key, s *keys.Sealer, cert *x509.Certificate, chain ...*x509.Certificate,
) error {
	d.DropPrepared(td)
	return d.add(td, KindIssuer, StatePrepared, key, s, cert, chain...)
}

// add appends an authority in the state as. It seals the key, unless the key is external or in a key store.
func (d *Document) add(
	td trust.Domain, kind AuthorityKind, as AuthorityState, key Key, s *keys.Sealer,
	cert *x509.Certificate, chain ...*x509.Certificate,
) error {
	state := d.State(td)
	td, _ = d.LineageKey(td)
	if kind == KindRoot {
		state.Generation++
	}
	a := Authority{
		ID: pki.ID(cert), Kind: kind, State: as, Generation: state.Generation, KeyRef: key.Ref,
		Certificate: string(trust.EncodeCertificates(cert)), Chain: string(trust.EncodeCertificates(chain...)),
		Created: time.Now().UTC().Truncate(time.Second),
	}
	if kind == KindIssuer {
		a.Root = state.Authorities.rootAbove(append([]*x509.Certificate{cert}, chain...))
		if root := state.Authorities.Get(KindRoot, a.Root); root != nil { // an issuer has its root's trust domain
			a.Domain = root.Domain
		}
	}
	if key.Signer != nil && key.Ref == "" {
		if err := a.Seal(key, td, s); err != nil {
			return err
		}
	}
	state.Authorities = append(state.Authorities, a)
	return nil
}

// State returns the state of a trust domain's lineage, and creates it if it is missing.
func (d *Document) State(td trust.Domain) *DomainState {
	state := d.Of(td)
	if state == nil {
		state = &DomainState{}
		d.Domains[td.String()] = state
	}
	return state
}

// errNoDomain returns the error for a trust domain that is not in the document.
func (d *Document) errNoDomain(td trust.Domain) error {
	return fmt.Errorf("the authority document has no entry for trust domain %s; it has %v", td,
		slices.Collect(maps.Keys(d.Domains)))
}

// Active returns the active authority of a kind. Of several active roots, it returns the active issuer's.
func (d *Document) Active(td trust.Domain, kind AuthorityKind) (*Authority, error) {
	state := d.Of(td)
	if state == nil {
		return nil, d.errNoDomain(td)
	}
	if kind == KindRoot {
		if issuer, err := d.Active(td, KindIssuer); err == nil {
			if root := state.Authorities.Get(KindRoot, issuer.Root); root != nil && root.State == StateActive {
				return root, nil
			}
		}
	}
	for i := range state.Authorities {
		if a := &state.Authorities[i]; a.Kind == kind && a.State == StateActive {
			return a, nil
		}
	}
	return nil, fmt.Errorf("the authority document has no active %s for trust domain %s", kind, td)
}

// KeyRefs returns the references of all keys that the document needs.
func (d *Document) KeyRefs() map[string]bool {
	refs := map[string]bool{}
	for _, state := range d.Domains {
		for a := range state.Keyed() {
			refs[a.KeyRef] = true
		}
		for _, r := range state.Requests() {
			refs[r.KeyRef] = true
		}
		for _, b := range state.bundleKeys() {
			refs[b.KeyRef] = true
		}
	}
	delete(refs, "")
	return refs
}

// envelope is how a document is stored.
type envelope struct {
	Document json.RawMessage `json:"document"`
	MAC      []byte          `json:"mac"`
}

// Encode returns the document's bytes for a store.
func (d *Document) Encode(s *keys.Sealer) ([]byte, error) {
	if err := cmp.Or(d.checkLineages(), d.checkFormat()); err != nil {
		return nil, fmt.Errorf("encoding authority document: %w", err)
	}
	raw, err := json.Marshal(d)
	if err != nil {
		return nil, fmt.Errorf("encoding authority document: %w", err)
	}
	// This is an envelope. json.Marshal would scan the document a second time.
	return fmt.Appendf(nil, `{"document":%s,"mac":%q}`, raw, base64.StdEncoding.EncodeToString(s.MAC(raw))), nil
}

// Decode reads and authenticates a document that a store holds as the given version. It migrates one of an earlier
// format in memory.
func Decode(data []byte, version uint64, s *keys.Sealer) (*Document, error) {
	if len(data) > store.MaxDocument {
		return nil, fmt.Errorf("authority document has %d bytes; the limit is %d", len(data), store.MaxDocument)
	}
	var e envelope
	if err := strictjson.Unmarshal(data, &e); err != nil {
		return nil, fmt.Errorf("authority document: %w", err)
	}
	if !s.CheckMAC(e.Document, e.MAC) {
		return nil, fmt.Errorf(
			"authority document: it was modified, or was not written with %s; all servers that share a store need "+
				"the same sealing key", s)
	}
	d, err := decodeAnyFormat(e.Document)
	if err != nil {
		return nil, err
	}
	if d.Version != version {
		return nil, fmt.Errorf(
			"authority document has version %d, but the store reports %d: it was copied from elsewhere",
			d.Version, version)
	}
	if n := len(d.Logs); n == 0 || n > MaxReplicas {
		return nil, fmt.Errorf("authority document lists %d replicas; expected 1 to %d", n, MaxReplicas)
	}
	for name, state := range d.Domains {
		if state == nil {
			return nil, fmt.Errorf("authority document has null for trust domain %.80q", name)
		}
	}
	for name, f := range d.Federated {
		if f == nil {
			return nil, fmt.Errorf("authority document has null for federated trust domain %.80q", name)
		}
	}
	if err := d.checkLineages(); err != nil {
		return nil, fmt.Errorf("authority document: %w", err)
	}
	return d, nil
}

// Next returns a copy to be changed and stored as the following version; data is the stored form of d.
func (d *Document) Next(data []byte) (*Document, error) {
	raw, err := json.Marshal(d)
	if err != nil {
		return nil, fmt.Errorf("copying authority document: %w", err)
	}
	n := new(Document)
	if err := json.Unmarshal(raw, n); err != nil {
		return nil, fmt.Errorf("copying authority document: %w", err)
	}
	n.Version = d.Version + 1
	n.Previous = Hash(data)
	if d.Previous != "" {
		n.Before = append([]string{short(d.Previous)}, d.Before[:min(len(d.Before), maxBefore-1)]...)
	}
	return n, nil
}

// maxBefore limits Document.Before, and shortHash is the length of each hash in it.
const (
	maxBefore = 64
	shortHash = 32 // in hex
)

// Hash returns the hash of a document's stored form, in hex.
func Hash(data []byte) string {
	sum := sha256.Sum256(data)
	return hex.EncodeToString(sum[:])
}

func short(hash string) string { return hash[:min(len(hash), shortHash)] }

// Follows reports whether the document may descend from the version with this hash. It is false if the document is not
// newer, or records a different hash for that version.
func (d *Document) Follows(version uint64, hash string) bool {
	switch gap := d.Version - version; {
	case d.Version <= version:
		return false
	case gap == 1:
		return d.Previous == hash
	case gap-2 < uint64(len(d.Before)): // Before[0] is two versions back
		return d.Before[gap-2] == short(hash)
	}
	return true // too old to tell, or from before a restore
}

// Has reports whether the document provably descends from the version with this hash.
func (d *Document) Has(version uint64, hash string) bool {
	gap := d.Version - version
	return d.Follows(version, hash) && (gap == 1 || gap-2 < uint64(len(d.Before)))
}
