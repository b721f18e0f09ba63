package document

import (
	"cmp"
	"encoding/hex"
	"errors"
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/chancery-project/chancery/ca"
	"github.com/chancery-project/chancery/internal/collect"
	"github.com/chancery-project/chancery/internal/text"
	"github.com/chancery-project/chancery/trust"
)

// Predicate selects certificates to revoke: by serial, by SPIFFE ID, or by time and/or node. An identity is revoked in
// all trust domains of its lineage, because they name the same workload.
type Predicate struct {
	Serial       string     `json:"serial,omitempty"` // hex, lower case
	SPIFFEID     string     `json:"spiffeId,omitempty"`
	IssuedBefore *time.Time `json:"issuedBefore,omitempty"`
	Cluster      string     `json:"cluster,omitempty"` // of the node
	Node         string     `json:"node,omitempty"`
}

// Revocation is a stored predicate. Package revocation finds the certificates that match it.
type Revocation struct {
	ID string `json:"id"`
	Predicate
	Reason   int        `json:"reason,omitempty"` // CRLReason of RFC 5280 section 5.3.1
	Time     time.Time  `json:"time"`
	Actor    string     `json:"actor"`
	Restored *time.Time `json:"restored,omitempty"` // when the identity was allowed new certificates
	// Until is when the last matching certificate expires, after which the revocation is removed. It is nil while an
	// identity stays revoked.
	Until *time.Time `json:"until,omitempty"`
	// Version is the document version that added the revocation. A log that was searched at an earlier version may hold
	// more matches.
	Version uint64 `json:"version,omitempty"`
}

// Cutoff returns the time from which the revocation spares new certificates. It is zero if there is none. A revocation
// of a node without a time has its own time as the cutoff.
func (r *Revocation) Cutoff() time.Time {
	if t := cmp.Or(r.Restored, r.IssuedBefore); t != nil {
		return t.UTC()
	} else if r.Node != "" {
		return r.Time
	}
	return time.Time{}
}

// Covers reports whether a certificate that was issued at a time is on the revoked side of the cutoff, or there is no
// cutoff. IssuedBefore is exclusive, and the other cutoffs are inclusive.
func (r *Revocation) Covers(issued time.Time) bool {
	if r.IssuedBefore != nil {
		return issued.Before(*r.IssuedBefore)
	}
	return r.Cutoff().IsZero() || !issued.After(r.Cutoff())
}

// CRL describes the CRLs of one number, which all issuers share. Every replica signs the same content under that number
// (RFC 5280 section 5.2.3), so verifiers can switch between replicas.
type CRL struct {
	Number uint64    `json:"number"`
	Time   time.Time `json:"time"`  // when the number was allocated; certificates long expired by then are not listed
	Until  time.Time `json:"until"` // nextUpdate, unless the issuer expires earlier
	// Content is a hash of the entries, or empty if unknown; see package revocation.
	Content string `json:"content,omitempty"`
}

// IdentityPath returns the path of a SPIFFE ID, which identifies a workload in every trust domain of a lineage. For
// "spiffe://example.org/ns/a/sa/b", that is "/ns/a/sa/b". A string without a SPIFFE path is returned unchanged.
func IdentityPath(id string) string {
	rest, ok := strings.CutPrefix(id, "spiffe://")
	if at := strings.IndexByte(rest, '/'); ok && at >= 0 {
		return rest[at:]
	}
	return id
}

// Names reports whether the predicate selects an identity, in any trust domain of its lineage.
func (p *Predicate) Names(id trust.ID) bool {
	return p.SPIFFEID != "" && IdentityPath(p.SPIFFEID) == id.Path()
}

// Check validates the predicate against line, the trust domains of a lineage with the current one first.
func (p *Predicate) Check(line []trust.Domain, now time.Time) error {
	kinds := 0
	for _, set := range []bool{p.Serial != "", p.SPIFFEID != "", p.IssuedBefore != nil || p.Node != ""} {
		if set {
			kinds++
		}
	}
	if kinds != 1 {
		return errors.New("specify exactly one of: a serial, a SPIFFE ID, or a time and/or a node")
	}
	validNode := len(p.Node) <= 253 && p.Cluster != "" && len(p.Cluster) <= 253
	switch {
	case p.Serial != "":
		b, err := hex.DecodeString(p.Serial)
		switch {
		case err != nil || len(b) == 0 || len(b) > 20 || b[0] == 0 || strings.ToLower(p.Serial) != p.Serial:
			return fmt.Errorf("serial %.60q must be 1 to 20 bytes of lowercase hex, without leading zeros", p.Serial)
		case !p.listable(): // if stored, it would break every CRL
			return fmt.Errorf(
				"serial %s is invalid: a 20-byte serial starts with a digit from 0 to 7 (RFC 5280 4.1.2.2)", p.Serial)
		}
	case p.SPIFFEID != "":
		id, err := trust.ParseID(p.SPIFFEID)
		if err != nil {
			return err
		}
		if !slices.Contains(line, id.Domain()) || ca.IsOwn(id) {
			return fmt.Errorf("%s is not a workload identity in trust domain %s", id,
				strings.Join(collect.Map(line, trust.Domain.String), " or "))
		}
	case p.IssuedBefore != nil && p.IssuedBefore.After(now):
		return fmt.Errorf("%s is in the future; only certificates that are already issued can be revoked by time",
			text.Time(*p.IssuedBefore))
	case p.Node != "" && !validNode:
		return errors.New("a node needs a cluster and a name, each of at most 253 bytes")
	}
	return nil
}

// listable reports whether a CRL can list the serial: at most 20 octets, including the sign bit. So a serial of 40 hex
// digits must begin with a digit below 8.
func (p *Predicate) listable() bool { return len(p.Serial) < 40 || p.Serial[0] < '8' }

// String describes the predicate.
func (p *Predicate) String() string {
	var words []string
	if p.Serial != "" {
		words = append(words, "serial "+p.Serial)
	}
	if p.SPIFFEID != "" {
		words = append(words, p.SPIFFEID)
	}
	if p.Node != "" {
		words = append(words, "node "+p.Cluster+"/"+p.Node)
	}
	if p.IssuedBefore != nil {
		words = append(words, "issued before "+p.IssuedBefore.UTC().Format(time.RFC3339Nano))
	}
	return strings.Join(words, ", ")
}

// Equal reports whether two predicates are equivalent. It compares identities by path.
func (p *Predicate) Equal(o *Predicate) bool {
	a := *p
	b := *o
	a.IssuedBefore = nil
	b.IssuedBefore = nil
	a.SPIFFEID = IdentityPath(a.SPIFFEID)
	b.SPIFFEID = IdentityPath(b.SPIFFEID)
	if p.IssuedBefore == nil || o.IssuedBefore == nil {
		return a == b && p.IssuedBefore == o.IssuedBefore
	}
	return a == b && p.IssuedBefore.Equal(*o.IssuedBefore)
}
