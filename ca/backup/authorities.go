package backup

import (
	"cmp"
	"fmt"
	"slices"
	"time"

	"github.com/chancery-project/chancery/ca/document"
	"github.com/chancery-project/chancery/internal/text"
	"github.com/chancery-project/chancery/trust"
	"github.com/chancery-project/chancery/trust/pki"
)

// This file has the rules for roots, issuers, rotations and trust domains. A rule function gets a pair p in a restore:
// p.d and p.s are the result, which begins as the backup, and p.other and p.theirs are the state that it replaces. In
// the recovery from a theft it gets a stolenState t. The type rule says when each kind of function runs.

// takeCompromised replaces the backup's state of a trust domain with the other state's if the backup's keys are stolen:
// they are from before a recovery, or restoring them would undo a part of a rotation for a compromised key. A taint
// alone is not enough, because a tainted root is trusted, and a tainted issuer signs, until they are replaced.
func takeCompromised(p *pair) {
	reused := revived(p.s, p.theirs)
	if p.reversed || p.stolen || (len(reused) == 0 && !p.recovered) {
		return
	}
	own := *p.s
	tainted := p.theirs.Taints().Over(own.Taints())
	// After a recovery with a ticket, keepTaints follows the key history to the new bundle key.
	if p.recovered && own.BundleKey != nil && !p.theirs.Leads(own.BundleKey.Pin()) {
		p.err = fmt.Errorf("the result would use bundle key %s, from before the theft that %s has recovered from; "+
			"restore a backup that was made after the recovery (docs/security/stolen-server.md)",
			own.BundleKey.Pin(), p.other.Name)
		return
	}
	uses := fmt.Sprintf("the backup uses keys from before the theft that %s has recovered from", p.other.Name)
	if len(reused) > 0 {
		uses = fmt.Sprintf("the backup uses %s %s, which %s has tainted", reused[0].Kind, reused[0].ID, p.other.Name)
		if also := revived(p.theirs, &own); len(also) > 0 {
			p.err = fmt.Errorf("%s, and that state uses %s %s, which the backup has tainted; restore a backup that "+
				"has neither", uses, also[0].Kind, also[0].ID)
			return
		}
	}
	// The revocations and the bundle key stay the backup's. Later rules add those of the other state.
	*p.s = *p.other.Clone().Domains[p.name]
	p.s.Revocations = own.Revocations
	p.s.BundleKey = own.BundleKey
	p.s.KeyHistory = own.KeyHistory
	if key, err := trust.ParseDomain(p.name); err == nil && p.d.Of(own.CurrentDomain(key)) == nil {
		p.err = fmt.Errorf("%s, and that state has no root for trust domain %s; restore a later backup",
			uses, own.CurrentDomain(key))
		return
	}
	// The backup may have refusals that the other state lacks, so the keep rules also run with the roles swapped.
	reverse := pair{
		outcome: new(outcome), d: p.d, relation: Forked, now: p.now,
		name: p.name, s: p.s, theirs: &own, related: p.related, stolen: p.recovered, reversed: true,
	}
	for _, r := range table() { // only the rules for a trust domain
		if r.keep != nil && r.of != ofDocument {
			r.keep(&reverse)
		}
	}
	for _, a := range reused {
		p.keep("the taint of %s %s, set at %s", a.Kind, a.ID, text.Time(*tainted[a.TaintKey()]))
	}
	p.keep("the roots, issuers, JWT keys and rotations of %s, because those of the backup are compromised",
		p.other.Name)
}

// revived returns the authorities that other has tainted, and that s trusts more than other does: s does not know of
// the taint, still has an authority that other has removed, or has it active while other does not.
func revived(s, other *document.DomainState) (all []document.Authority) {
	own := s.Taints().Ever()
	tainted := other.Taints().Over(s.Taints())
	for _, a := range s.Authorities {
		if tainted[a.TaintKey()] == nil {
			continue
		}
		// A rotation names only the latest issuer under a compromised root; the root's taint covers the earlier ones.
		known := own[a.TaintKey()] != nil ||
			(a.State == document.StateRetiring && own[string(document.KindRoot)+a.RootID()] != nil)
		inOther := other.Authorities.Get(a.Kind, a.ID)
		activeOnlyHere := inOther != nil && a.State == document.StateActive && inOther.State != a.State
		if !known || inOther == nil || activeOnlyHere {
			all = append(all, a)
		}
	}
	return all
}

// keepTaints keeps the other state's taints, bundle key, cross-certificates and trust domain names. It applies
// document.KeepExport to just one trust domain.
func keepTaints(p *pair) {
	theirs := *p.theirs
	theirs.Credential = nil // keepCredential decides on it
	only := &document.Document{Domains: map[string]*document.DomainState{p.name: &theirs}}
	p.kept = append(p.kept, document.KeepExport(p.d, only)...)
}

// lacksTaint names the first tainted authority that p.s would revive.
func lacksTaint(p *pair) string {
	if back := revived(p.s, p.theirs); len(back) > 0 {
		return fmt.Sprintf("the taint of %s %s", back[0].Kind, back[0].ID)
	}
	return ""
}

// keepLastCRLs gives plugged-in issuers the later CRLs that the other state has stored. If an issuer's files were
// replaced since the backup, its key is gone, and the backup's CRL would lift every later revocation.
func keepLastCRLs(p *pair) {
	for i := range p.s.Authorities {
		own := &p.s.Authorities[i]
		theirs := p.theirs.Authorities.Get(own.Kind, own.ID)
		if theirs != nil && pki.CRLNumber(pki.ParseCRL(theirs.CRL)) > pki.CRLNumber(pki.ParseCRL(own.CRL)) {
			own.CRL = theirs.CRL
		}
	}
}

// loseAuthorities reports the usable roots and issuers that the restore drops, and the removed roots that it brings
// back.
func loseAuthorities(p *pair) {
	tainted := p.s.Taints().Ever()
	for _, a := range p.theirs.Authorities {
		if p.s.Authorities.Get(a.Kind, a.ID) != nil || a.Expired(p.now) || tainted[a.TaintKey()] != nil {
			continue
		}
		kind := OfAdmin
		if a.Kind == document.KindIssuer {
			kind = OfIssuer
		}
		p.missing(kind, "", "%s %s (%s) of %s", a.Kind, a.ID, a.State, cmp.Or(a.Domain, p.theirs.Domain, p.name))
	}
	for _, past := range p.theirs.Past {
		removed := past.Phase == document.PhaseRetire && p.theirs.Authorities.Get(document.KindRoot, past.FromRoot) == nil
		if removed && p.s.Authorities.Get(document.KindRoot, past.FromRoot) != nil {
			p.returns("the removal of root %s: workloads reject certificates under it until their agents have "+
				"reconnected", past.FromRoot)
		}
	}
}

// taintAuthorities taints every key that a server could use, and every external root that no issuer or rotation uses,
// because only a thief has reason to add one. The roots of a CA that follows a parent are left to the parent.
func taintAuthorities(t *stolenState) {
	var inUse []string
	for _, a := range t.s.Authorities {
		if a.Kind == document.KindIssuer && a.State == document.StateActive {
			inUse = append(inUse, a.RootID())
		}
	}
	if r := t.s.Rotation; r != nil {
		inUse = append(inUse, r.FromRoot, r.ToRoot)
	}
	for _, a := range t.s.Authorities {
		externalRoot := a.Kind == document.KindRoot && !a.HasKey()
		safeElsewhere := externalRoot && (t.s.Parent != nil || slices.Contains(inUse, a.ID))
		if !safeElsewhere {
			t.s.Taint(a.Kind, a.ID, t.By.Time)
		}
	}
}

func listAuthorities(t *stolenState) {
	for _, a := range t.s.Authorities {
		t.changed(a.Created, "%s %s was added", a.Kind, a.ID)
	}
}

// keepCrossStops keeps the later decision whether a cross-certificate is served.
func keepCrossStops(p *pair) {
	for _, theirs := range p.theirs.CrossSigned {
		i := slices.IndexFunc(p.s.CrossSigned, func(c document.CrossSigned) bool { return c.Root == theirs.Root })
		if i >= 0 && !p.stolen && theirs.Changed.After(p.s.CrossSigned[i].Changed) {
			p.s.CrossSigned[i] = theirs
			p.keep("the last stop or resumption of the cross-certificate of root %s", theirs.Root)
		}
	}
}

// loseRotation reports a rotation that the restore continues, although an admin had cancelled it.
func loseRotation(p *pair) {
	if r := p.s.Rotation; r != nil && !r.Back && cancelled(p.theirs, r.ID) {
		p.undone(OfAdmin, "the cancellation of rotation %s, which continues: abort it or roll it back again", r.ID)
	}
}

// cancelled reports whether an admin has aborted or rolled back a rotation.
func cancelled(s *document.DomainState, id string) bool {
	if r := s.Rotation; r != nil && r.ID == id {
		return r.Back
	}
	return slices.ContainsFunc(s.Past, func(p document.PastRotation) bool {
		return p.ID == id && (p.Outcome == document.OutcomeAborted || p.Outcome == document.OutcomeRolledBack)
	})
}

// pauseRotation pauses a rotation, which may be the thief's, until the rotation for the compromise replaces it.
func pauseRotation(t *stolenState) {
	if r := t.s.Rotation; r != nil {
		r.Paused = new(t.By.Time)
		r.PausedBy = "the recovery"
		r.Deadline = time.Time{}
	}
}

func loseDomains(p *pair) {
	for _, name := range onlyIn(p.other.Domains, p.d.Domains) {
		p.missing(OfAdmin, "", "trust domain %s", name)
	}
}

// loseMigration reports that the restore returns to another trust domain, or drops the start of a migration.
func loseMigration(p *pair) {
	key, _ := trust.ParseDomain(p.name) // checked when the document was decoded
	started := p.theirs.Rotation
	startsMigration := started != nil && started.Migration != nil && !started.HasSigned()
	had := issuingDomain(key, p.theirs)
	gets := issuingDomain(key, p.s)
	switch {
	case had != gets:
		p.undone(OfAdmin, lostMigration, had, gets)
	case startsMigration && (p.s.Rotation == nil || p.s.Rotation.ID != started.ID):
		p.undone(OfAdmin, "the start of the migration to trust domain %s: start it again", started.Migration.To)
	}
}

// issuingDomain returns the trust domain that a CA has, or is moving its identities to.
func issuingDomain(key trust.Domain, s *document.DomainState) string {
	if r := s.Rotation; r != nil && r.Migration != nil && r.HasSigned() {
		return r.Migration.To
	}
	return s.CurrentDomain(key).String()
}
