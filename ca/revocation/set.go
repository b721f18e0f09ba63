package revocation

import (
	"crypto/x509"
	"encoding/binary"
	"encoding/hex"
	"math/big"
	"time"

	"github.com/chancery-project/chancery/ca"
	"github.com/chancery-project/chancery/ca/audit"
	"github.com/chancery-project/chancery/ca/document"
	"github.com/chancery-project/chancery/internal/clock"
	"github.com/chancery-project/chancery/trust"
)

// Source knows what is revoked now. *distribute.Distributor implements it.
type Source interface {
	Revoked() *Set
}

// Set is a snapshot of what is revoked, for the request path. It is immutable.
type Set struct {
	version    uint64                       // of the document
	identities map[string]bool              // by path, which is the same in every trust domain of a lineage
	serials    map[string]bool              // hex
	complete   bool                         // false until the issuance log was read after a start
	behind     map[uint32]bool              // IDs of logs whose revoked serials are not all known
	predicates *Predicates                  // applied directly to certificates from those logs
	ancestors  ancestors                    // see ancestry.ancestors
	others     func(*x509.Certificate) bool // see Including
}

// Including returns a set in which Certificate also finds what other CAs under the same roots have revoked.
func (s *Set) Including(revoked func(*x509.Certificate) bool) *Set {
	out := *s
	out.others = revoked
	return &out
}

// NewSet returns a set of identities and serials (hex). It is complete if no other serial can turn out to be revoked.
func NewSet(identities, serials []string, complete bool) *Set {
	s := &Set{identities: map[string]bool{}, serials: map[string]bool{}, complete: complete}
	for _, id := range identities {
		s.identities[document.IdentityPath(id)] = true
	}
	for _, x := range serials {
		s.serials[x] = true
	}
	return s
}

// use sets the predicates of a new set. Their certificates are not known yet.
func (s *Set) use(p *Predicates) {
	s.predicates = p
	s.identities = map[string]bool{}
	s.complete = !p.NeedLog()
	for _, r := range p.All {
		if r.SPIFFEID != "" && r.Restored == nil {
			s.identities[document.IdentityPath(r.SPIFFEID)] = true
		}
	}
}

// Identity reports whether an identity is revoked, in any of the CA's trust domains.
func (s *Set) Identity(id string) bool {
	return len(s.identities) > 0 && s.identities[document.IdentityPath(id)]
}

// Restored returns when an identity was last restored, or zero.
func (s *Set) Restored(id trust.ID) (last time.Time) {
	if s.predicates == nil {
		return last
	}
	for _, i := range s.predicates.ids[id.Path()] {
		last = clock.Later(last, s.predicates.All[i].Cutoff())
	}
	return last
}

// Node reports whether every SVID is revoked that was issued on a node up to a time.
func (s *Set) Node(cluster, node string, issued time.Time) bool {
	if s.predicates == nil {
		return false
	}
	covers := func(r *document.Revocation) bool { return r.Covers(issued) && !clock.Future(r.Cutoff(), time.Now()) }
	return s.predicates.first(covers, s.predicates.nodes[[2]string{cluster, node}], s.predicates.before) >= 0
}

// Serial reports whether a certificate is revoked. sure is false until the log has been searched.
func (s *Set) Serial(serial *big.Int) (is, sure bool) {
	text := hex.EncodeToString(serial.Bytes())
	if s.predicates != nil {
		_, is = s.predicates.Serials[text]
	}
	return is || s.serials[text], s.complete
}

// Certificate reports whether a certificate is revoked, and whether that answer is certain. Unlike Serial, it also
// handles certificates from a log that was not searched, such as that of a replica that is down. It matches their
// identity, node and NotBefore against the predicates. Using NotBefore errs toward revoked, by at most the backdate.
// While the log is searched, it is sure of certificates that no predicate can match. It recognizes the renewals of a
// revoked serial by their ancestry, before any replica has found them.
func (s *Set) Certificate(c *x509.Certificate) (is, sure bool) {
	if s.others != nil && s.others(c) {
		return true, true
	}
	is, sure = s.Serial(c.SerialNumber)
	if is || s.predicates == nil || len(c.URIs) != 1 {
		return is, sure
	}
	if s.renewedFromRevoked(c) {
		return true, true
	}
	serial := c.SerialNumber.Bytes()
	behind := len(serial) >= 4 && s.behind[binary.BigEndian.Uint32(serial)]
	if sure && !behind {
		return false, true
	}
	e := audit.Record{Serial: hex.EncodeToString(serial), SPIFFEID: c.URIs[0].String(), Time: c.NotBefore}
	if at, err := ca.AttestationOf(c); err == nil && at != nil {
		e.Requester.Cluster = at.Cluster
		e.Requester.Node = at.Node
	}
	// A match counts as revoked only if the certificate's log is behind. Otherwise the search will decide.
	if s.predicates.Match(&e) >= 0 {
		return behind, sure
	}
	// Without a node in the certificate, a revocation by node could still turn out to cover it.
	return false, sure || e.Requester.Node != "" || len(s.predicates.nodes) == 0
}
