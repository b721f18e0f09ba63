package phases

import (
	"cmp"
	"crypto/sha256"
	"crypto/x509"
	"encoding/hex"
	"errors"
	"fmt"
	"slices"
	"time"

	"github.com/chancery-project/chancery/ca/advice"
	"github.com/chancery-project/chancery/ca/document"
	"github.com/chancery-project/chancery/trust"
	"github.com/chancery-project/chancery/trust/pki"
)

// This file has the downstream side of a hierarchy. A downstream server follows its parent with a rotation of its own,
// whose gates protect its own consumers. The gate parent keeps that rotation from overtaking the parent's. Follow
// compares states and replays no events, so a server that has missed any number of steps takes the same path as one
// that has seen them all.

// Follow stores the parent's state in d, and changes the roots, the taints and the rotation to match it. It returns one
// event for each such change. If p is invalid, the error is a pki.InvalidParentError and d is unchanged. Any other
// error means that a part cannot be followed; d is then still valid, and has the other parts. leafTTL is the longest
// leaf lifetime.
//
// If p.Replaced has a further pin, or the parent's recovery key has overruled its bundle key, every root that the
// parent does not list counts as stolen. A pin that has merely changed taints nothing, so that a mistake can be undone.
func Follow(
	d *document.Document, td trust.Domain, p *document.Parent, leafTTL time.Duration, now time.Time,
) (events []string, _ error) {
	if err := checkParent(p); err != nil {
		return nil, pki.InvalidParentError{Err: err}
	}
	key, _ := d.LineageKey(td)
	f := &follower{d: d, s: d.State(td), key: key, p: p, now: now}
	f.before = f.s.Parent
	f.s.Parent = p
	var err error
	if _, none := d.Active(td, document.KindIssuer); none != nil {
		err = f.adoptFirstRoot()
	} else {
		f.discardOverruledTaints()
		f.readmit()
		f.renewRoots()
		f.taint()
		stranded := f.stranded()
		err = f.steer()
		f.hurry(stranded)
	}
	f.addFormerDomains()
	f.addSpareRoots()
	f.dropSpareRoots(leafTTL)
	return f.events, err
}

// checkParent validates what the other functions rely on.
func checkParent(p *document.Parent) error {
	for _, root := range p.Roots {
		cert, err := x509.ParseCertificate(root.Certificate)
		if err == nil {
			_, err = trust.ParseDomain(root.Domain)
		}
		if err != nil {
			return fmt.Errorf("the parent's root %.80q: %w", root.ID, err)
		}
		if pki.ID(cert) != root.ID || !pki.IsCA(cert) || !pki.Allows(cert, x509.KeyUsageCertSign) {
			return fmt.Errorf("the parent's root %.80q has another ID, or is not a CA certificate", root.ID)
		}
	}
	if slices.ContainsFunc(p.CRLs, func(c document.IssuerCRL) bool { return len(c.Chain) == 0 }) {
		return errors.New("the parent sent a CRL without its issuer")
	}
	if r := p.Rotation; p.Root(p.Active) == nil || (r != nil && p.Root(r.ToRoot) == nil) {
		return fmt.Errorf("the parent's bundle lacks its active root %.80q, or the new root of its rotation", p.Active)
	}
	return nil
}

// follower makes one change of a downstream server's document.
type follower struct {
	d      *document.Document
	s      *document.DomainState // this CA's state in d
	key    trust.Domain          // the document's key for the trust domain lineage
	p      *document.Parent      // the parent's new state
	before *document.Parent      // the state that p replaces; nil if there is none
	now    time.Time
	events []string // the changes made so far
}

func (f *follower) event(format string, args ...any) {
	f.events = append(f.events, "following the parent: "+fmt.Sprintf(format, args...))
}

// activeRoot returns a copy of the root that signs here.
func (f *follower) activeRoot() document.Authority {
	if root, err := f.d.Active(f.key, document.KindRoot); err == nil {
		return *root
	}
	return document.Authority{}
}

// certificateOf parses a root of the parent, and its trust domain. checkParent has validated both.
func certificateOf(root *document.ParentRoot) (*x509.Certificate, trust.Domain) {
	cert, _ := x509.ParseCertificate(root.Certificate) // see checkParent
	td, _ := trust.ParseDomain(root.Domain)
	return cert, td
}

// wanted returns the root that this CA should sign under next, or nil while the parent has no untainted one. A CA that
// has missed an earlier rotation first goes to the parent's active root, which all clusters trust.
func (f *follower) wanted(from string) *document.ParentRoot {
	id := f.p.Active
	if r := f.p.Rotation; r != nil {
		upToDate := from == r.FromRoot || from == r.ToRoot
		if upToDate || f.taintedThere(id) {
			id = r.ToRoot
		}
	}
	if f.taintedThere(id) {
		return nil
	}
	return f.p.Root(id)
}

// taintedThere reports whether the parent has tainted a root.
func (f *follower) taintedThere(root string) bool { return slices.Contains(f.p.Tainted, root) }

// adoptFirstRoot replaces the roots of a CA that has signed nothing.
func (f *follower) adoptFirstRoot() error {
	want := f.wanted("")
	if want == nil {
		return nil
	}
	cert, td := certificateOf(want)
	if have := f.activeRoot(); have.ID == want.ID && f.s.CurrentDomain(f.key) == td &&
		have.SVIDKeyType == want.SVIDKeyType {
		return nil
	}
	if f.s.CurrentDomain(f.key) != td {
		if err := f.d.CheckMigration(f.key, td); err != nil {
			return err
		}
	}
	f.s.Authorities = nil
	f.s.DropRequests(nil)
	f.s.Become(f.key, td)
	if err := f.d.Add(f.key, document.KindRoot, document.Key{}, nil, cert); err != nil {
		return err
	}
	f.s.Authorities[0].SVIDKeyType = want.SVIDKeyType
	f.event("root %s of %s replaces the initial roots", want.ID, td)
	return nil
}

// discardOverruledTaints removes the taints from the parent's roots, after its recovery key has overruled a stolen
// bundle key. The roots are public, so the thief may have listed and tainted them.
func (f *follower) discardOverruledTaints() {
	if !f.p.Overrules(f.before) {
		return
	}
	for _, root := range f.p.Roots {
		if f.taintedThere(root.ID) || f.s.Taints().Ever()[string(document.KindRoot)+root.ID] == nil {
			continue
		}
		if r := f.s.Rotation; r != nil && r.FromRoot == root.ID {
			f.abandon(r)
		}
		f.s.Taints().Discard(root.ID)
		f.event("the taint of root %s is discarded, because an overruled key declared it", root.ID)
	}
}

// taint copies the parent's taints. Every issuer under a compromised root is tainted too, because the parent does not
// say whose key was stolen. A parent that was restored cannot name the roots that it made after its backup, so its
// rotation for a compromise also taints every root that it does not list.
func (f *follower) taint() {
	declared := len(f.p.Replaced) > len(cmp.Or(f.before, new(document.Parent)).Replaced) || f.p.Overrules(f.before)
	unlistedToo := declared || (f.p.Rotation != nil && f.p.Rotation.Reason == document.ReasonCompromised)
	stolen := func(root string) bool { return f.taintedThere(root) || (unlistedToo && f.p.Root(root) == nil) }
	for _, a := range f.s.Authorities {
		if a.Tainted == nil && stolen(a.RootID()) {
			f.s.Taint(a.Kind, a.ID, f.now)
			f.s.DropRequests(nil) // their keys were stored beside the stolen one
			f.event("%s %s is tainted", a.Kind, a.ID)
		}
	}
	// A repeated declaration may name no authority that is untainted here, but the other keys may be new.
	sameParent := f.before != nil && f.before.Pin == f.p.Pin
	isNew := func(id string) bool { return sameParent && !slices.Contains(f.before.Tainted, id) }
	if slices.ContainsFunc(f.p.Tainted, isNew) {
		f.s.DropRequests(nil)
		for _, k := range f.s.JWTKeys.Published() {
			f.s.TaintJWTKey(k.ID, f.now)
			f.event("JWT key %s is tainted", k.ID)
		}
	}
}

// steer makes the rotation lead to the wanted root.
func (f *follower) steer() error {
	want := f.wanted(f.activeRoot().ID)
	r := f.s.Rotation
	if want == nil {
		return nil
	}
	cert, _ := certificateOf(want)
	if err := f.s.Taints().CheckUntainted(cert); err != nil {
		return fmt.Errorf("the parent's root %s is tainted here, so the parent must replace it, even during a "+
			"rotation: run `%s` there: %w", want.ID, advice.StolenIssuer, err)
	}
	switch {
	// No root rotation is in the way, so one starts below if it is needed.
	case r == nil || (r.Kind != document.KindRoot && f.activeRoot().ID == want.ID):
	case r.ToRoot == want.ID || f.catchesUp(r):
		return f.keepInStep(r)
	// After an undo, the parent wants the old root before the other clusters trust it again.
	case r.HasSigned() && r.FromRoot == want.ID && f.p.Active == want.ID &&
		Rollback(f.d, f.key, document.ActorParent, f.now) == nil:
		f.event("rotation %s is rolled back to root %s", r.ID, want.ID)
		return nil
	default:
		f.abandon(r)
	}
	if f.activeRoot().ID == want.ID {
		return nil
	}
	return f.start(want)
}

// catchesUp reports whether a rotation has yet to remove a root that the parent has removed. Such a rotation finishes
// before another starts.
func (f *follower) catchesUp(r *document.Rotation) bool {
	return r.HasSigned() && r.Phase != document.PhaseRetire && f.p.Root(r.FromRoot) == nil &&
		f.p.Root(r.ToRoot) != nil && !f.taintedThere(r.ToRoot)
}

// abandon finishes a rotation that leads elsewhere. A root under which leaves were signed stays trusted.
func (f *follower) abandon(r *document.Rotation) {
	outcome := document.OutcomeAborted
	switch {
	// Other clusters may have leaves under the new root, so it stays trusted. An untainted root could be dropped,
	// because addSpareRoots would add it again, but this one is tainted.
	case !r.HasSigned() && f.p.Root(r.ToRoot) != nil && f.taintedThere(r.ToRoot):
		f.s.DropIssuer(r.ToIssuer)
		f.s.Authorities.Retire(document.KindRoot, r.ToRoot, f.now)
		if m := r.Migration; m != nil {
			f.addFormer(m.To)
		}
	case !r.HasSigned():
		dropSuccessor(f.s)
	case r.Phase == document.PhaseIssue:
		if next := f.s.Succession().NextSecond(); next != nil {
			f.s.DropIssuer(next.ID)
		}
		f.s.Authorities.Retire(document.KindRoot, r.ToRoot, f.now)
		f.s.Authorities.Retire(document.KindIssuer, r.ToIssuer, f.now)
	case r.Phase == document.PhaseRetire || r.Kind != document.KindRoot || r.ToRoot == f.p.Active:
		outcome = document.OutcomeDone
	}
	if m := r.Migration; m != nil && r.HasSigned() && r.Phase != document.PhaseRetire {
		root := f.activeRoot()
		f.s.Become(f.key, root.DomainOf(f.s.CurrentDomain(f.key)))
		f.addFormer(m.From)
		f.addFormer(m.To)
	}
	f.s.EndRotation(outcome, f.now)
	f.event("rotation %s is %s in phase %s, because the parent has moved on", r.ID, outcome, r.Phase)
}

// sameRotation returns the parent's rotation if it leads to a root, and otherwise nil.
func (f *follower) sameRotation(to string) *document.ParentRotation {
	if r := f.p.Rotation; r != nil && r.ToRoot == to {
		return r
	}
	return nil
}

// portion returns the identities that the parent has moved to a root, and whether it is still selecting them.
func (f *follower) portion(to string) (_ document.Portion, partial bool) {
	if r := f.sameRotation(to); r != nil && r.Portion != nil && f.p.Active != to {
		return *r.Portion, true
	}
	return document.Portion{Share: All}, false
}

// start begins a rotation to one of the parent's roots. It is urgent unless the parent's own is a planned one, because
// the other clusters no longer accept, or soon will not accept, this CA's certificates.
func (f *follower) start(to *document.ParentRoot) error {
	cert, td := certificateOf(to)
	if err := pki.CheckCA(cert, f.now); err != nil {
		return fmt.Errorf("the parent's root %s: %w", to.ID, err)
	}
	q := Request{
		Kind: document.KindRoot, Reason: document.ReasonNow, Actor: document.ActorParent, Root: cert,
		ID: f.newRotationID(to.ID),
	}
	if r := f.sameRotation(to.ID); r != nil && f.p.Root(f.activeRoot().ID) != nil {
		if !r.Reason.Urgent() {
			q.Reason = document.ReasonRequested
		}
		if !slices.ContainsFunc(f.s.Past, func(p document.PastRotation) bool { return p.ID == r.ID }) {
			q.ID = r.ID
		}
	}
	if f.activeRoot().Tainted != nil {
		q.Reason = document.ReasonCompromised
	}
	if portion, _ := f.portion(to.ID); td != f.s.CurrentDomain(f.key) {
		q.Migrate = &Target{Domain: td, Share: portion.Share, Namespaces: portion.Namespaces}
	}
	next := f.d.Clone()
	if err := begin(next, f.key, q, f.now); err != nil {
		return fmt.Errorf("cannot rotate to the parent's root %s: %w", to.ID, err)
	}
	*f.s = *next.Of(f.key)
	f.s.Parent = f.p // in place of the clone's copy
	f.s.Authorities.Get(document.KindRoot, to.ID).SVIDKeyType = to.SVIDKeyType
	f.event("%s starts, to root %s, reason %s", describe(f.s.Rotation), to.ID, q.Reason)
	return f.keepInStep(f.s.Rotation)
}

// newRotationID returns an ID for a rotation that the parent does not have. It is the same on every attempt.
func (f *follower) newRotationID(to string) string {
	if len(f.s.Past) > 0 {
		to += f.s.Past[0].ID
	}
	sum := sha256.Sum256([]byte(to))
	return hex.EncodeToString(sum[:8])
}

// keepInStep copies the reason, the deadline and the share of the parent's rotation.
func (f *follower) keepInStep(r *document.Rotation) error {
	if r.Phase == document.PhaseRetire {
		return nil
	}
	f.followCompromise(r)
	theirs := f.sameRotation(r.ToRoot)
	parentHurries := theirs != nil && theirs.Reason == document.ReasonNow
	if parentHurries && r.Reason == document.ReasonRequested && !r.Back {
		r.Reason = document.ReasonNow
		f.event("rotation %s replaces certificates at once, as the parent's does", r.ID)
	}
	return f.followPortion(r)
}

// followCompromise turns a rotation into one for a compromise, if the parent's is one or the old root is tainted here.
func (f *follower) followCompromise(r *document.Rotation) {
	theirs := cmp.Or(f.sameRotation(r.ToRoot), new(document.ParentRotation))
	from := f.s.Authorities.Get(document.KindRoot, r.FromRoot)
	taintedHere := from != nil && from.Tainted != nil
	if theirs.Reason != document.ReasonCompromised && !taintedHere {
		return
	}
	deadline := f.compromiseDeadline(r, theirs)
	if r.Reason != document.ReasonCompromised || !r.Deadline.Equal(deadline) {
		r.Reason = document.ReasonCompromised
		r.Deadline = deadline
		newTransition(newPhaseInput(f.d, f.key, Evidence{}, f.now)).unpause(f.s)
		f.event("rotation %s replaces a compromised root, with the parent's deadline", r.ID)
	}
	if theirs.Forced && Retire(f.d, f.key, document.ActorParent, "an admin removed it there", f.now) == nil {
		f.event("root %s is removed without waiting for any gate", r.FromRoot)
	}
}

// compromiseDeadline returns the deadline of a rotation that replaces a stolen root, or zero if it has none. theirs is
// the parent's rotation to the same root, and is empty if there is none. The known deadline is the rotation's own, or
// else the parent's.
//
//	The parent                                          Deadline
//	still lists the stolen root                         the parent's
//	has removed it, after waiting for this CA           the known one
//	has removed it, and the known deadline has passed   the known one
//	has removed it otherwise                            now
func (f *follower) compromiseDeadline(r *document.Rotation, theirs *document.ParentRotation) time.Time {
	stolen := r.FromRoot
	if theirs.Reason == document.ReasonCompromised && !f.taintedThere(r.FromRoot) {
		stolen = theirs.FromRoot // this CA's old root leaves together with the parent's
	}
	known := cmp.Or(r.Deadline, theirs.Deadline)
	waited := theirs.ID != "" && r.Phase == document.PhaseReissue
	passed := !known.IsZero() && !known.After(f.now)
	switch {
	case f.p.Root(stolen) != nil:
		return theirs.Deadline
	case waited || passed:
		return known
	}
	return f.now.UTC()
}

// followPortion moves the identities to the new root that the parent has moved. It never moves one back.
func (f *follower) followPortion(r *document.Rotation) error {
	want, partial := f.portion(r.ToRoot)
	have, has := r.Portion()
	lacks := func(ns string) bool { return !slices.Contains(have.Namespaces, ns) }
	var err error
	switch {
	case r.Back || (r.HasSigned() && r.Phase != document.PhaseIssue):
		return nil
	case !has && partial:
		err = widen(r, want.Share, want.Namespaces)
	case has && (want.Share > have.Share || slices.ContainsFunc(want.Namespaces, lacks)):
		err = Issue(f.d, f.key, document.ActorParent, new(max(want.Share, have.Share)), want.Namespaces, f.now)
	default:
		return nil
	}
	if err == nil {
		f.event("%s", Describe(r))
	}
	return err
}

// addFormer makes the identities of a trust domain equivalent to those of the current one, and reports whether it did.
func (f *follower) addFormer(name string) bool {
	td, err := trust.ParseDomain(name)
	if err != nil || td == f.s.CurrentDomain(f.key) || slices.Contains(f.s.Former, name) ||
		len(f.s.Former) >= document.MaxFormerDomains || f.d.Federated[name] != nil {
		return false
	}
	f.s.Former = append(f.s.Former, name)
	f.s.Generation++
	return true
}

// spare reports whether a root of the parent is a spare root: one that this CA lacks and will not sign under, but under
// which other clusters may have leaves. A root that has not signed yet arrives through a rotation.
func (f *follower) spare(root *document.ParentRoot) bool {
	cert, _ := certificateOf(root)
	return f.s.Authorities.Get(document.KindRoot, root.ID) == nil && root.ID != f.p.Active &&
		f.sameRotation(root.ID) == nil && !f.taintedThere(root.ID) && f.s.Taints().CheckUntainted(cert) == nil
}

// addFormerDomains copies the trust domains of the migrations that this CA has missed.
func (f *follower) addFormerDomains() {
	if f.s.Rotation != nil || f.activeRoot().ID != f.p.Active {
		return
	}
	names := slices.Clone(f.p.Former)
	for i := range f.p.Roots {
		if root := &f.p.Roots[i]; f.spare(root) {
			names = append(names, root.Domain)
		}
	}
	for _, name := range names {
		if f.addFormer(name) {
			f.event("%s is a former trust domain", name)
		}
	}
}

// addSpareRoots trusts the parent's other roots, such as the old one of a rotation in which this CA has joined.
func (f *follower) addSpareRoots() {
	for i := range f.p.Roots {
		root := &f.p.Roots[i]
		cert, td := certificateOf(root)
		current := td == f.s.CurrentDomain(f.key)
		ownDomain := current || slices.Contains(f.s.Former, root.Domain)
		if !f.spare(root) || !ownDomain {
			continue
		}
		if f.d.Add(f.key, document.KindRoot, document.Key{}, nil, cert) != nil {
			continue
		}
		added := f.s.Authorities.Get(document.KindRoot, root.ID)
		added.SVIDKeyType = root.SVIDKeyType
		if !current {
			added.Domain = root.Domain
		}
		f.s.Authorities.Retire(document.KindRoot, root.ID, f.now)
		f.event("root %s is trusted for the certificates of other clusters", root.ID)
	}
}

// dropSpareRoots removes the roots that the parent does not list and that no rotation will remove, once this CA's
// leaves under them have expired.
func (f *follower) dropSpareRoots(leafTTL time.Duration) {
	keep := append(f.s.Succession().LeavingRoots(), f.activeRoot().ID)
	if r := f.s.Rotation; r != nil {
		keep = append(keep, r.ToRoot)
	}
	for _, a := range slices.Clone(f.s.Authorities) {
		unlisted := a.Kind == document.KindRoot && f.p.Root(a.ID) == nil
		if !unlisted || slices.Contains(keep, a.ID) {
			continue
		}
		if a.Tainted != nil || !f.s.Succession().RootUsedSince(a.ID, f.now.Add(-leafTTL-clockSkew)) {
			f.s.DropRoot(a.ID)
			f.event("root %s is removed, because the parent no longer trusts it", a.ID)
		}
	}
}
