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

// algorithmCheck applies the table of verifiers outside the gate. It says how a rotation changes the algorithms, and
// which consumers may reject them.
type algorithmCheck struct {
	config   *Config
	gatherer *Gatherer
	roots    *NewRoots
}

// risks returns who is not known to accept some features, with the current consumers of this replica.
func (ac *algorithmCheck) risks(doc *document.Document, needs verifiers.Features, now time.Time) []phases.Doubt {
	if needs&^verifiers.Universal == 0 {
		return nil
	}
	e := ac.gatherer.evidence()
	own := slices.IndexFunc(e.StatusRecords, func(n statusrecord.Record) bool {
		return n.Replica == ac.config.Authority.ReplicaName()
	})
	if own >= 0 && ac.config.Consumers != nil {
		e.StatusRecords = slices.Clone(e.StatusRecords)
		e.StatusRecords[own].Evidence.Verifiers = ac.config.Consumers.Verifiers(now)
	}
	return phases.Doubts(doc, ac.config.Domain, e, needs, now)
}

// activeNeeds returns the features of the chain in use.
func (ac *algorithmCheck) activeNeeds(doc *document.Document) verifiers.Features {
	issuer, err := doc.Active(ac.config.Domain, document.KindIssuer)
	if err != nil {
		return 0
	}
	return phases.IssuerNeeds(doc.Of(ac.config.Domain), issuer)
}

// plannedNeeds returns the features of the successor that a request would get, as far as they are known beforehand, and
// those of the predecessor that they replace.
func (ac *algorithmCheck) plannedNeeds(doc *document.Document, q Request) (from, to verifiers.Features) {
	from = ac.activeNeeds(doc)
	if !q.replacesRoot() {
		return from, ac.withNextIssuer(doc, from)
	}
	root, err := ac.roots.knownRoot(q)
	kt := cmp.Or(ac.config.KeyType, ca.P256)
	svids := ac.config.Authority.Generator.NextSVIDKeyType(root)
	issuers := verifiers.Keys(verifiers.Issuer, string(ac.config.Authority.Generator.NextIssuerType(kt, svids)))
	if svids.PostQuantum() {
		to = verifiers.Keys(verifiers.Leaf, string(svids))
	}
	switch {
	case err != nil:
		return from, from
	case root != nil: // its issuer arrives later
		active, _ := doc.Active(ac.config.Domain, document.KindRoot)
		return phases.ChainNeeds(active, nil), to | verifiers.OfChain(root)
	}
	return from, to | verifiers.Keys(verifiers.Root, string(kt)) | issuers
}

// withNextIssuer returns the features of the active root with the issuer that this CA would generate under it. If the
// issuer comes from elsewhere, it returns the present ones.
func (ac *algorithmCheck) withNextIssuer(doc *document.Document, present verifiers.Features) verifiers.Features {
	root, err := doc.Active(ac.config.Domain, document.KindRoot)
	if err != nil || !root.HasKey() {
		return present
	}
	cert, err := root.X509()
	if err != nil {
		return present
	}
	kt, _ := ca.TypeOf(cert.PublicKey)
	next := ac.config.Authority.Generator.NextIssuerType(kt, ca.KeyType(root.SVIDKeyType))
	return phases.ChainNeeds(root, nil) | verifiers.Keys(verifiers.Issuer, string(next))
}

// addToPlan says how a rotation changes the algorithms, and who is not known to follow.
func (ac *algorithmCheck) addToPlan(p *Plan, doc *document.Document, q Request, now time.Time) {
	add := func(format string, args ...any) { p.Notes = append(p.Notes, fmt.Sprintf(format, args...)) }
	// Features are bit sets: to&^from is what the rotation adds, and from&^to what it drops.
	from, to := ac.plannedNeeds(doc, q)
	switch {
	case to&^from == 0:
		return
	case from&^to == 0:
		add("the algorithms change: the new chain adds %s", to&^from)
	default:
		add("the algorithms change from %s to %s", from&^to, to&^from)
	}
	added := to &^ ac.activeNeeds(doc) &^ verifiers.Universal
	if added == 0 {
		return
	}
	for i := range p.Phases {
		if x := &p.Phases[i]; x.Phase == document.PhaseDistribute {
			x.WaitsFor = append(x.WaitsFor, "each consumer is known to accept "+added.String())
		}
	}
	risks := ac.risks(doc, added, now)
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
func (ac *algorithmCheck) rejections(doc *document.Document, needs verifiers.Features) error {
	var all []string
	for _, d := range ac.risks(doc, needs, time.Now()) {
		if d.Rejects {
			all = append(all, d.Text)
		}
	}
	if all == nil {
		return nil
	}
	return errors.New(strings.Join(all, "; "))
}

// keyTypeNotes tells how a rotation changes the keys of SVIDs.
func (ac *algorithmCheck) keyTypeNotes(doc *document.Document, q Request) (notes []string) {
	active, err := doc.Active(ac.config.Domain, document.KindRoot)
	if err != nil || !q.replacesRoot() {
		return nil
	}
	root, _ := ac.roots.knownRoot(q) // nil for a root that is still to be generated or offered
	classical := ca.P256
	if p := ac.config.Profile; p != nil {
		classical = p.DefaultKeyType()
	}
	from := cmp.Or(ca.KeyType(active.SVIDKeyType), classical)
	to := cmp.Or(ac.config.Authority.Generator.NextSVIDKeyType(root), classical)
	if configured := ac.config.Authority.Generator.NextSVIDKeyType(nil); configured != "" && to != configured {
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

// serves reports whether any replica has a consumer that runs a program.
func (ac *algorithmCheck) serves(program string) bool {
	runs := func(c statusrecord.VerifierCount) bool { return verifiers.Parse(c.Verifier).Program == program }
	if ac.config.Consumers != nil && slices.ContainsFunc(ac.config.Consumers.Verifiers(time.Now()), runs) {
		return true
	}
	return slices.ContainsFunc(ac.config.StatusRecords.All(), func(n statusrecord.Record) bool {
		return slices.ContainsFunc(n.Evidence.Verifiers, runs)
	})
}
