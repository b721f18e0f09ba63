package document

import (
	"bytes"
	"crypto/x509"
	"encoding/json"
	"fmt"
	"slices"
	"time"

	"github.com/chancery-project/chancery/trust"
)

// maxRetiredRoots limits Followed.Retired.
const maxRetiredRoots = 256

// Followed is the bundle of a SPIRE deployment in the same trust domain. Its roots and JWT keys verify workloads, and
// never sign. It is immutable.
type Followed struct {
	Roots   [][]byte          `json:"roots,omitempty"`   // DER, sorted; none if SPIRE signs under a root of this CA
	JWTKeys []json.RawMessage `json:"jwtKeys,omitempty"` // JWKs, sorted by key ID
	// Ours holds the IDs of this CA's roots and JWT keys in SPIRE's bundle, and when each was first seen there.
	Ours map[string]time.Time `json:"ours,omitempty"`
	// Retired holds the IDs of roots that have left this CA. SPIRE keeps them until they expire, and they must not be
	// accepted again as SPIRE's own roots.
	Retired  []string         `json:"retired,omitempty"`
	Sequence uint64           `json:"sequence,omitempty"`
	Since    time.Time        `json:"since"` // when this version was accepted
	Actor    string           `json:"actor"` // an admin, or the endpoint's URL
	Endpoint FollowedEndpoint `json:"endpoint,omitzero"`
}

// FollowedEndpoint is SPIRE's bundle endpoint. It is zero if an admin supplies each bundle.
type FollowedEndpoint struct {
	URL     string `json:"url"`
	Profile string `json:"profile"`
	ID      string `json:"id,omitempty"`    // its SPIFFE ID, with https_spiffe
	Roots   string `json:"roots,omitempty"` // PEM, with https_web; empty for the system's
}

// Follow replaces the followed bundle, or removes it if f is nil. If its roots or keys change, so does the generation.
func (d *Document) Follow(td trust.Domain, f *Followed) {
	s := d.State(td)
	previous := s.Followed
	s.Followed = f
	if previous.sameKeys(f) {
		return
	}
	// A rotation that is distributing the current generation must now wait for the new one. Its Since and Spread stay,
	// so its wait for readers does not start again. Otherwise SPIRE's own rotations could delay it forever.
	if r := s.Rotation; r != nil && r.Phase == PhaseDistribute && r.Generation == s.Generation {
		r.Generation = s.Generation + 1
		r.Version = d.Version
	}
	s.Generation++
}

func (f *Followed) sameKeys(o *Followed) bool {
	if f == nil || o == nil {
		return f == o
	}
	return slices.EqualFunc(f.Roots, o.Roots, bytes.Equal) &&
		slices.EqualFunc(f.JWTKeys, o.JWTKeys, func(a, b json.RawMessage) bool { return bytes.Equal(a, b) })
}

// Certificates parses the roots. f may be nil.
func (f *Followed) Certificates() ([]*x509.Certificate, error) {
	if f == nil {
		return nil, nil
	}
	roots, err := x509.ParseCertificates(slices.Concat(f.Roots...))
	if err != nil {
		return nil, fmt.Errorf("followed roots: %w", err)
	}
	return roots, nil
}

// retiring returns a copy of f that also lists a root in Retired. It returns nil if f is nil.
func (f *Followed) retiring(id string) *Followed {
	if f == nil {
		return nil
	}
	next := *f
	next.Retired = append([]string{id}, f.Retired[:min(len(f.Retired), maxRetiredRoots-1)]...)
	return &next
}
