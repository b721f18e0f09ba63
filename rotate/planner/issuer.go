package planner

import (
	"cmp"
	"errors"
	"slices"
	"strings"
	"time"

	"github.com/chancery-project/chancery/ca/document"
	"github.com/chancery-project/chancery/rotate/phases"
)

// IssuerCheck judges the issuers that arrive outside a rotation, and the one in use. The authority asks it before it
// activates an issuer.
type IssuerCheck struct {
	config     *Config
	readers    *Readers
	chains     *chainCheck
	crlGaps    *CRLGaps
	algorithms *algorithmCheck
}

// VetIssuer returns an error if an issuer's constraints exclude a name in use, if it would open a gap in crl.pem, or if
// a consumer is known to reject what it adds to the chain in use. Outside a rotation there is no gate to override, so
// unknown programs do not hold the issuer back.
func (ic *IssuerCheck) VetIssuer(doc *document.Document, next *document.Authority) error {
	if root := doc.Of(ic.config.Domain).Authorities.Get(document.KindRoot, next.RootID()); root != nil {
		path, _ := next.Path()
		cert, err := root.X509()
		if err == nil && len(path) > 0 {
			if all := ic.chains.excludedNames(append(slices.Clip(path), cert), time.Now()); len(all) > 0 {
				return errors.New(strings.Join(all, "; "))
			}
		}
	}
	return cmp.Or(ic.crlGaps.checkIssuerGap(doc, next),
		ic.algorithms.rejections(doc, phases.IssuerNeeds(doc.Of(ic.config.Domain), next)&^ic.algorithms.activeNeeds(doc)))
}

// Rejected returns, by issuer ID, the consumers that are known to reject an issuer that signs or is about to.
func (ic *IssuerCheck) Rejected() map[string]error {
	doc := ic.config.Authority.Document()
	all := map[string]error{}
	s := doc.Of(ic.config.Domain)
	active, _ := doc.Active(ic.config.Domain, document.KindIssuer)
	for _, issuer := range []*document.Authority{active, s.Succession().Second(), doc.Prepared(ic.config.Domain)} {
		if err := ic.algorithms.rejections(doc, phases.IssuerNeeds(s, issuer)); err != nil {
			all[issuer.ID] = err
		}
	}
	// In a rotation, the gate chain says so.
	if next := doc.Prepared(ic.config.Domain); next != nil && s.Rotation == nil && all[next.ID] == nil {
		if err := ic.crlGaps.checkIssuerGap(doc, next); err != nil {
			all[next.ID] = err
		}
	}
	return all
}

// PolledBy returns when polling programs will have read the CRL of a next issuer that arrived outside a rotation, or
// zero if there is no need to wait. It implements authority.Consumers. An issuer that keeps its key keeps its CRL, and
// needs no wait. A cluster does not see the files of the fleet's other CAs, so it assumes that there are some.
func (ic *IssuerCheck) PolledBy(doc *document.Document, next *document.Authority) time.Time {
	s := doc.Of(ic.config.Domain)
	active, err := doc.Active(ic.config.Domain, document.KindIssuer)
	if err != nil || active.ID == next.ID || ic.readers.pollingTime() == 0 {
		return time.Time{}
	}
	now := time.Now()
	polling := ic.readers.pollingTime() + phases.GateMargin
	until := next.Created.Add(phases.PollingBefore(s, polling, next.Created, active, next))
	if now.After(until) || (s.Parent == nil && !ic.readers.hasUnconfirmedFiles(doc, now)) {
		return time.Time{}
	}
	return until
}
