package fleet

import (
	"crypto/sha256"
	"crypto/x509"
	"encoding/hex"
	"fmt"
	"slices"
	"time"

	"github.com/chancery-project/chancery/bundle/siblings"
	"github.com/chancery-project/chancery/ca/document"
	"github.com/chancery-project/chancery/internal/collect"
	"github.com/chancery-project/chancery/trust/pki"
)

// This file is a cluster's side of the defense in copies.go. The parent's state includes the parent's copy of this
// cluster's own CRLs. After a restore, or while a copy of this CA runs, those CRLs may list certificates that this CA
// knows nothing of, or have a higher number than its own. The cluster then takes over those entries and that number, so
// that its next CRL replaces the parent's copy without lifting a revocation.

// reclaimEvery is the shortest time between two raises of the CRL number that add no entry. Two CAs that run at once
// would otherwise outbid each other without a pause.
const reclaimEvery = time.Minute

// crlFinder returns a function that finds the CRL in own that has the same issuer as a given CRL, or nil. It parses own
// at most once.
func crlFinder(own siblings.Lists) func(other *x509.RevocationList) []byte {
	var byIssuer map[string][]byte
	return func(other *x509.RevocationList) []byte {
		if byIssuer == nil {
			byIssuer = map[string][]byte{}
			for _, der := range slices.Backward(own.CRLs) { // backward, so that an issuer's first CRL wins
				byIssuer[string(pki.ParseCRL(der).AuthorityKeyId)] = der
			}
		}
		return byIssuer[string(other.AuthorityKeyId)]
	}
}

// adoptEntries adds a revocation by serial for each entry that only the parent's copy of one of this CA's CRLs has.
// before holds the parent's copies that were stored until now.
func adoptEntries(
	d *document.Document, s *document.DomainState, before []document.IssuerCRL, own siblings.Lists,
) (events []string) {
	revoked := collect.Set(s.Revocations, func(r document.Revocation) string { return r.Serial })
	ownCRL := crlFinder(own)
	for _, c := range s.Parent.CRLs {
		if c.Entries == 0 || s.Authorities.Get(document.KindIssuer, c.Issuer) == nil { // empty, or the CRL of another CA
			continue
		}
		// An entry of the previous copy is not news: this CA has listed it, and may have dropped it because the
		// certificate expired. That does not hold if this CA was restored since.
		known := [][]byte{ownCRL(pki.ParseCRL(c.CRL))}
		if previous := crlOf(before, c.Issuer); previous != nil && !restoredSince(s, previous) {
			known = append(known, previous.CRL)
		}
		adopted := 0
		for _, e := range onlyOn(c.CRL, known...) {
			serial := hex.EncodeToString(e.SerialNumber.Bytes())
			id := sha256.Sum256([]byte(serial)) // the same on every attempt
			r := document.Revocation{
				ID: hex.EncodeToString(id[:8]), Predicate: document.Predicate{Serial: serial}, Reason: e.ReasonCode,
				Time: e.RevocationTime.UTC(), Actor: fromParent + "from this CA's earlier CRL", Until: &c.Until,
				Version: d.Version,
			}
			if !revoked[serial] && len(s.Revocations) < document.MaxRevocations && r.Check(nil, r.Time) == nil {
				s.Revocations = append(s.Revocations, r)
				revoked[serial] = true
				adopted++
			}
		}
		if adopted > 0 {
			s.Parent.Stored = d.Version
			events = append(events, fmt.Sprintf("following the parent: revoke by serial what only its copy of the CRL "+
				"of issuer %s lists (%d)", c.Issuer, adopted))
		}
	}
	return events
}

// restoredSince reports whether this CA was restored after it signed a CRL.
func restoredSince(s *document.DomainState, c *document.IssuerCRL) bool {
	number := pki.CRLNumber(pki.ParseCRL(c.CRL))
	last := s.LastCRL().Number
	return number < last && !document.SameEpoch(number, last)
}

// raiseNumber raises this CA's CRL number to that of the parent's copy, so that its next CRLs supersede those that a
// copy of this CA has signed. It always does so if the parent's copy lacks one of this CA's entries. With mayOutbid, it
// also does so if the copy merely has a higher number.
func raiseNumber(s *document.DomainState, own siblings.Lists, mayOutbid bool) (events []string) {
	ownCRL := crlFinder(own)
	for _, c := range s.Parent.CRLs {
		if s.Authorities.Get(document.KindIssuer, c.Issuer) == nil {
			continue
		}
		crl := pki.ParseCRL(c.CRL)
		theirs := pki.CRLNumber(crl)
		last := s.LastCRL()
		if theirs < last.Number || theirs > maxCRLNumber {
			continue
		}
		mine := ownCRL(crl)
		mineIsLatest := last.Content != "" && pki.CRLNumber(pki.ParseCRL(mine)) == last.Number
		lacksEntry := mineIsLatest && len(onlyOn(mine, c.CRL)) > 0
		if lacksEntry || (mayOutbid && theirs > last.Number) {
			s.CRL = nil // makes the CA sign new CRLs
			s.CRLNumber = theirs
			events = append(events, fmt.Sprintf("following the parent: CRL numbers continue after %d, which a copy "+
				"or an earlier state of this CA has used", theirs))
		}
	}
	return slices.Compact(events)
}

// maxCRLNumber leaves room for the numbers after it.
const maxCRLNumber = 1 << 62
