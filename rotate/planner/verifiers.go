package planner

import (
	"cmp"
	"errors"
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/chancery-project/chancery/ca"
	"github.com/chancery-project/chancery/ca/authority"
	"github.com/chancery-project/chancery/ca/document"
	"github.com/chancery-project/chancery/ca/statusrecord"
	"github.com/chancery-project/chancery/rotate/phases"
	"github.com/chancery-project/chancery/trust/verifiers"
)

// This file applies the table of verifiers outside the gate: in plans, to issuers that need no rotation, and to the
// chain in use.

// risks returns who is not known to accept some features, with the current consumers of this replica.
func (pl *Planner) risks(doc *document.Document, needs verifiers.Features, now time.Time) []phases.Doubt {
	if needs&^verifiers.Universal == 0 {
		return nil
	}
	e := pl.evidence()
	own := slices.IndexFunc(e.StatusRecords, func(n statusrecord.Record) bool {
		return n.Replica == pl.config.Authority.ReplicaName()
	})
	if own >= 0 && pl.config.Consumers != nil {
		e.StatusRecords = slices.Clone(e.StatusRecords)
		e.StatusRecords[own].Evidence.Verifiers = pl.config.Consumers.Verifiers(now)
	}
	return phases.Doubts(doc, pl.config.Domain, e, needs, now)
}

// activeNeeds returns the features of the chain in use.
func (pl *Planner) activeNeeds(doc *document.Document) verifiers.Features {
	issuer, err := doc.Active(pl.config.Domain, document.KindIssuer)
	if err != nil {
		return 0
	}
	return phases.IssuerNeeds(doc.Of(pl.config.Domain), issuer)
}

// plannedNeeds returns the features of the successor that a request would get, as far as they are known beforehand, and
// those of the predecessor that they replace.
func (pl *Planner) plannedNeeds(doc *document.Document, q Request) (from, to verifiers.Features) {
	from = pl.activeNeeds(doc)
	if !q.replacesRoot() {
		return from, pl.withNextIssuer(doc, from)
	}
	root, err := pl.knownRoot(q)
	kt := cmp.Or(pl.config.KeyType, ca.P256)
	svids := pl.config.Authority.Generator.NextSVIDKeyType(root)
	issuers := verifiers.Keys(verifiers.Issuer, string(pl.config.Authority.Generator.NextIssuerType(kt, svids)))
	if svids.PostQuantum() {
		to = verifiers.Keys(verifiers.Leaf, string(svids))
	}
	switch {
	case err != nil:
		return from, from
	case root != nil: // its issuer arrives later
		active, _ := doc.Active(pl.config.Domain, document.KindRoot)
		return phases.ChainNeeds(active, nil), to | verifiers.OfChain(root)
	}
	return from, to | verifiers.Keys(verifiers.Root, string(kt)) | issuers
}

// withNextIssuer returns the features of the active root with the issuer that this CA would generate under it. If the
// issuer comes from elsewhere, it returns the present ones.
func (pl *Planner) withNextIssuer(doc *document.Document, present verifiers.Features) verifiers.Features {
	root, err := doc.Active(pl.config.Domain, document.KindRoot)
	if err != nil || !root.HasKey() {
		return present
	}
	cert, err := root.X509()
	if err != nil {
		return present
	}
	kt, _ := ca.TypeOf(cert.PublicKey)
	next := pl.config.Authority.Generator.NextIssuerType(kt, ca.KeyType(root.SVIDKeyType))
	return phases.ChainNeeds(root, nil) | verifiers.Keys(verifiers.Issuer, string(next))
}

// planAlgorithms says how a rotation changes the algorithms, and who is not known to follow.
func (pl *Planner) planAlgorithms(p *Plan, doc *document.Document, q Request, now time.Time) {
	add := func(format string, args ...any) { p.Notes = append(p.Notes, fmt.Sprintf(format, args...)) }
	// Features are bit sets: to&^from is what the rotation adds, and from&^to what it drops.
	from, to := pl.plannedNeeds(doc, q)
	switch {
	case to&^from == 0:
		return
	case from&^to == 0:
		add("the algorithms change: the new chain adds %s", to&^from)
	default:
		add("the algorithms change from %s to %s", from&^to, to&^from)
	}
	added := to &^ pl.activeNeeds(doc) &^ verifiers.Universal
	if added == 0 {
		return
	}
	for i := range p.Phases {
		if x := &p.Phases[i]; x.Phase == document.PhaseDistribute {
			x.WaitsFor = append(x.WaitsFor, "each consumer is known to accept "+added.String())
		}
	}
	risks := pl.risks(doc, added, now)
	if q.Deadline > 0 && slices.ContainsFunc(risks, func(d phases.Doubt) bool { return d.Rejects }) {
		add("the deadline does not skip consumers that reject the new chain")
	}
	if objections := verifiers.Objections(added); len(objections) > 0 {
		add("check the programs that only read the roots, which no gate knows: %s", strings.Join(objections, "; "))
	}
	if conflict := verifiers.Conflict(added); conflict != "" {
		add("no gate checks this: %s", conflict)
	}
}

// rejections describes the consumers that are known to reject some features, or returns nil.
func (pl *Planner) rejections(doc *document.Document, needs verifiers.Features) error {
	var all []string
	for _, d := range pl.risks(doc, needs, time.Now()) {
		if d.Rejects {
			all = append(all, d.Text)
		}
	}
	if all == nil {
		return nil
	}
	return errors.New(strings.Join(all, "; "))
}

// VetIssuer returns an error if an issuer's constraints exclude a name in use, if it would open a gap in crl.pem, or if
// a consumer is known to reject what it adds to the chain in use. Outside a rotation there is no gate to override, so
// unknown programs do not hold the issuer back.
func (pl *Planner) VetIssuer(doc *document.Document, next *document.Authority) error {
	if root := doc.Of(pl.config.Domain).Authorities.Get(document.KindRoot, next.RootID()); root != nil {
		path, _ := next.Path()
		cert, err := root.X509()
		if err == nil && len(path) > 0 {
			if all := pl.excludedNames(append(slices.Clip(path), cert), time.Now()); len(all) > 0 {
				return errors.New(strings.Join(all, "; "))
			}
		}
	}
	return cmp.Or(pl.checkIssuerGap(doc, next),
		pl.rejections(doc, phases.IssuerNeeds(doc.Of(pl.config.Domain), next)&^pl.activeNeeds(doc)))
}

// Rejected returns, by issuer ID, the consumers that are known to reject an issuer that signs or is about to.
func (pl *Planner) Rejected() map[string]error {
	doc := pl.config.Authority.Document()
	all := map[string]error{}
	s := doc.Of(pl.config.Domain)
	active, _ := doc.Active(pl.config.Domain, document.KindIssuer)
	for _, issuer := range []*document.Authority{active, s.Succession().Second(), doc.Prepared(pl.config.Domain)} {
		if err := pl.rejections(doc, phases.IssuerNeeds(s, issuer)); err != nil {
			all[issuer.ID] = err
		}
	}
	// In a rotation, the gate chain says so.
	if next := doc.Prepared(pl.config.Domain); next != nil && s.Rotation == nil && all[next.ID] == nil {
		if err := pl.checkIssuerGap(doc, next); err != nil {
			all[next.ID] = err
		}
	}
	return all
}

// keyTypeNotes tells how a rotation changes the keys of SVIDs.
func (pl *Planner) keyTypeNotes(doc *document.Document, q Request) (notes []string) {
	active, err := doc.Active(pl.config.Domain, document.KindRoot)
	if err != nil || !q.replacesRoot() {
		return nil
	}
	root, _ := pl.knownRoot(q) // nil for a root that is still to be generated or offered
	classical := ca.P256
	if p := pl.config.Profile; p != nil {
		classical = p.DefaultKeyType()
	}
	from := cmp.Or(ca.KeyType(active.SVIDKeyType), classical)
	to := cmp.Or(pl.config.Authority.Generator.NextSVIDKeyType(root), classical)
	if configured := pl.config.Authority.Generator.NextSVIDKeyType(nil); configured != "" && to != configured {
		notes = append(notes, fmt.Sprintf(
			"keys.svidType is %s, but the new root has a classical key, so its SVIDs get %s keys", configured, to))
	}
	if from != to {
		notes = append(notes, fmt.Sprintf(
			"SVID keys change from %s to %s; each agent switches when the new issuer signs for it", from, to))
	}
	if from != to && to.PostQuantum() {
		notes = append(notes, authority.StaysClassical)
	}
	return notes
}
