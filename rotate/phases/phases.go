package phases

import (
	"crypto/x509"
	"fmt"
	"slices"
	"time"

	"github.com/chancery-project/chancery/ca/document"
	"github.com/chancery-project/chancery/ca/statusrecord"
	"github.com/chancery-project/chancery/trust"
)

// Evidence is the input of the gates, apart from the document and the time.
type Evidence struct {
	// StatusRecords holds the newest known status record of each replica, including this one and those declared dead.
	StatusRecords []statusrecord.Record
	// Floor is how long readers that cannot acknowledge roots need to fetch them (decision D3); 0 if there are none.
	Floor time.Duration
	// Polling is how long programs that poll their files may need to read them; 0 if the admin has decided on Floor.
	Polling time.Duration
	// Unpublished names the published copies of the roots that the leader has not updated yet. The wait for readers
	// starts only when it is empty.
	Unpublished []string
	// LoadingCRLs is set while Istio's sidecars may lack the CRL of a new issuer, of this CA or of another.
	LoadingCRLs bool
	// LeafTTL is the longest leaf lifetime of any profile.
	LeafTTL time.Duration
	// Files holds the IDs of the roots in the plugged-in files, if the rotation follows those.
	Files []string
	// LinkerdTrust returns the roots of Linkerd proxies, or an error if they are not known. Nil if no proxies are served.
	LinkerdTrust func() ([]LinkerdTrust, error)
	// Siblings returns the gate of that name, from the reports of the other CAs under the same roots, and whether it
	// waits for one that answers and may finish within seconds. It may be nil.
	Siblings func(*document.DomainState, time.Time) (_ Gate, responding bool)
	// Webhooks is set if a Kubernetes API server calls the servers, and so verifies their chain.
	Webhooks bool
	// ReissueTime is how long agents are given to replace all their SVIDs in an urgent rotation.
	ReissueTime time.Duration
	// CannotSign is set if the leader cannot open the active issuer.
	CannotSign bool
	// ParentError is why the last request to a parent CA failed, for display.
	ParentError string
	// Breaks returns what is certain to fail under a path to a new root. It may be nil.
	Breaks func(path []*x509.Certificate) []string
	// CRLGap says what crl.pem would lack under the successor of the rotation in progress, if it lacks nothing now. It
	// may be nil.
	CRLGap func(*document.DomainState) string
	// HasClusters is set if pods can call the servers, so that a consumer of which there is no record may be a proxy.
	HasClusters bool
	// NewLeader is set while the leader has led for less than ReturnTime. Clusters may have had none to report to.
	NewLeader bool
	// TokenTTL is the longest lifetime of a JWT-SVID.
	TokenTTL time.Duration
	// UndoFor is how long a planned root rotation keeps the root that it removes; 0 for not at all.
	UndoFor time.Duration
}

// Action is a side effect that the caller of Next must perform.
type Action struct {
	Make  *Make  // nil if nothing is to be created
	Event string // for the server log and the audit log; may be empty
}

// Make requests the successor's keys and certificates. The caller adds them to the document as prepared, in one change.
type Make struct {
	Root  bool   // create a root and an issuer under it
	Under string // otherwise, create an issuer under the root with this ID
}

const (
	// clockSkew is the assumed maximum difference between clocks.
	clockSkew = 5 * time.Second
	// deadGrace is how long a replica that was declared dead may still consider itself live, and its last status record
	// may still arrive.
	deadGrace        = 30 * time.Second
	maxSigningWindow = time.Hour
)

// signingWindow is the longest lifetime of a leaf that a replica signs without knowing the rotation's current state
// (decision D4).
func signingWindow(leafTTL time.Duration) time.Duration {
	if leafTTL <= 0 {
		return maxSigningWindow
	}
	return min(leafTTL, maxSigningWindow)
}

// Next advances a trust domain's rotation by at most one step, and returns the new document and the side effects to
// perform. It never modifies d, and returns d itself if nothing changes. d.Version must be the version under which the
// result will be stored.
//
// Next is deterministic, so a result that is lost in a crash is computed again. Status records may be old, because one
// that covers the phase stays valid.
func Next(d *document.Document, td trust.Domain, e Evidence, now time.Time) (*document.Document, []Action) {
	v := newView(d, td, e, now)
	if v == nil {
		return d, nil
	}
	next := d.Clone()
	s := next.Of(td)
	changed := v.extendNotBefore(s)
	if events := v.followFailures(s); events != nil {
		return next, events
	}
	if v.r.Paused != nil {
		return pick(changed, next, d), nil
	}
	if v.r.Phase == document.PhasePrepare && !v.s.Succession().ExternalSuccessor() && v.lacksSuccessor() {
		m := Make{Root: v.r.Kind == document.KindRoot}
		if root := v.active(document.KindRoot); !m.Root && root != nil {
			m.Under = root.ID
		}
		return pick(changed, next, d), []Action{{Make: &m}}
	}
	if v.restartPhase(s) {
		return next, nil // the gates need evidence for the new version
	}
	var events []Action
	gates := v.gates()
	if overrides := v.expiryOverrides(gates); overrides != nil {
		s.Rotation.Overrides = append(s.Rotation.Overrides, overrides...)
		events = append(events, v.event(
			"%s; activating its successor without evidence that all consumers can verify it", overrides[0].Because))
		changed = true
		for i := range gates {
			gates[i].Passed = gates[i].Passed || Risk(v.r.Phase, gates[i].Name) != ""
		}
	}
	if v.overdue(gates) {
		events = append(events, v.skipGates(s, gates)...)
	}
	if skipped := v.skipAbsent(s, gates); skipped != nil {
		events = append(events, skipped...)
		changed = true
	}
	if allPassed(gates) {
		events = append(events, v.nextPhase(next, s))
		return next, events
	}
	return pick(v.recordSpread(s, gates) || changed, next, d), events
}

// pick returns next if it was changed, and otherwise d, which is how Next shows that there is nothing to store.
func pick(changed bool, next, d *document.Document) *document.Document {
	if changed {
		return next
	}
	return d
}

func allPassed(gates []Gate) bool {
	return !slices.ContainsFunc(gates, func(g Gate) bool { return !g.Passed })
}

// view is a rotation in progress together with its evidence. Its document is read-only: methods that make changes take
// the state of a clone.
type view struct {
	key  trust.Domain // the document's key for the trust domain lineage
	d    *document.Document
	s    *document.DomainState
	r    *document.Rotation
	e    Evidence
	goal document.Goal
	now  time.Time
}

// newView returns the view of a trust domain's rotation, or nil if none is in progress.
func newView(d *document.Document, td trust.Domain, e Evidence, now time.Time) *view {
	s := d.Of(td)
	if s == nil || s.Rotation == nil {
		return nil
	}
	key, _ := d.LineageKey(td)
	return &view{key, d, s, s.Rotation, e, s.Succession().Goal(), now}
}

func (v *view) event(format string, args ...any) Action {
	return Action{Event: describe(v.r) + ": " + fmt.Sprintf(format, args...)}
}

// extendNotBefore keeps Rotation.NotBefore ahead of the clock while the predecessor signs, even during a pause.
// Replicas that are cut off from the store cap their leaves at that time, and the wait gate keeps the old root until
// then. It moves when half of the window is left, so that the document rarely changes and capped leaves still have a
// useful lifetime.
func (v *view) extendNotBefore(s *document.DomainState) bool {
	w := signingWindow(v.e.LeafTTL)
	predecessorSigns := !v.r.HasSigned() || v.r.Phase == document.PhaseIssue || s.Rotation.Held
	if v.r.Kind != document.KindRoot || !predecessorSigns || v.r.NotBefore.Sub(v.now) >= w/2 {
		return false
	}
	s.Rotation.NotBefore = v.now.Add(w).UTC()
	return true
}

// restartPhase makes distribute require new evidence if the bundle changed during the phase, as when plugged-in files
// add an issuer after its root. It reports whether it did.
func (v *view) restartPhase(s *document.DomainState) bool {
	if v.r.Phase != document.PhaseDistribute || s.Generation == v.r.Generation {
		return false
	}
	s.Rotation.Generation = s.Generation
	s.Rotation.Version = v.d.Version
	s.Rotation.Spread = time.Time{}
	return true
}

// expiryOverrides returns overrides for the waiting gates of a rotation whose predecessor is about to expire and cannot
// be renewed, or has lost its key. Issuing nothing would be worse than issuing leaves that some consumers reject until
// they have the new root and CRL.
func (v *view) expiryOverrides(gates []Gate) (overrides []document.Override) {
	why := v.predecessorExpires()
	for _, g := range gates {
		if why != "" && !g.Passed && Risk(v.r.Phase, g.Name) != "" {
			overrides = append(overrides, document.Override{
				Gate: g.Name, Phase: v.r.Phase, Because: why, Actor: "policy", Time: v.overrideTime(),
			})
		}
	}
	return overrides
}

// overrideTime returns the timestamp of a new override. It is never before the start of the phase, so that the override
// applies even if this clock is behind.
func (v *view) overrideTime() time.Time {
	if v.now.Before(v.r.Since) {
		return v.r.Since
	}
	return v.now.UTC()
}

// nextPhase moves to the next phase. s is the trust domain's state in next, the document to be stored.
func (v *view) nextPhase(next *document.Document, s *document.DomainState) Action {
	r := s.Rotation
	switch r.Phase {
	case document.PhasePrepare:
		v.beginPhase(r, document.PhaseDistribute)
		r.Generation = s.Generation
		return v.event("the successor is prepared, and distributed with generation %d", s.Generation)
	case document.PhaseDistribute:
		if m := r.Migration; m != nil {
			v.beginPhase(r, document.PhaseIssue)
			return v.event("all consumers trust both domains; issuer %s now signs for %s of %s",
				r.ToIssuer, describeShare(r), m.To)
		} else if r.Partial != nil {
			v.beginPhase(r, document.PhaseIssue)
			return v.event("all consumers trust both roots; issuer %s now signs for %s", r.ToIssuer, describeShare(r))
		}
		return v.activate(s)
	case document.PhaseIssue:
		return v.activate(s)
	case document.PhaseActivate:
		v.boundEarlierLeaves(r)
		if catchingUp(r) {
			r.Deadline = time.Time{}
		}
		v.beginPhase(r, document.PhaseReissue)
		return v.event("every server signs with issuer %s; replacing the previous issuer's certificates", r.ToIssuer)
	case document.PhaseReissue:
		if r.Kind == document.KindIssuer {
			return v.finish(s)
		}
		v.retire(s)
		return v.event(
			"no consumer presents a certificate under root %s any more; removing it from the bundle in generation "+
				"%d", r.FromRoot, s.Generation)
	}
	return v.finish(s)
}

// retire removes the old roots from the bundle, and completes a migration's change of name.
func (v *view) retire(s *document.DomainState) {
	r := s.Rotation
	v.keepForUndo(s)
	for _, id := range s.Succession().LeavingRoots() {
		s.DropRoot(id)
	}
	if m := r.Migration; m != nil && !r.Back {
		if to, err := trust.ParseDomain(m.To); err == nil { // validated when the migration started
			s.Become(v.key, to)
		}
	} else if m != nil {
		keepFormer(s, v.key, m)
	}
	v.beginPhase(r, document.PhaseRetire)
	r.Generation = s.Generation
}

// activate makes the successor the only signer.
func (v *view) activate(s *document.DomainState) Action {
	r := s.Rotation
	if r.Kind == document.KindRoot {
		s.Authorities.Activate(document.KindRoot, r.ToRoot, v.now)
	}
	s.Authorities.Activate(document.KindIssuer, r.ToIssuer, v.now)
	v.beginPhase(r, document.PhaseActivate)
	return v.event("all consumers trust the successor; issuer %s now signs", r.ToIssuer)
}

// beginPhase starts a phase at the document version that is being written, which invalidates all earlier evidence and
// overrides.
func (v *view) beginPhase(r *document.Rotation, p document.Phase) {
	r.Phase = p
	r.Version = v.d.Version
	r.Since = v.now.UTC()
	r.Generation = 0
	r.Spread = time.Time{}
	for _, o := range r.Overrides {
		if !o.Time.Before(r.Since) { // stamped by a clock that is ahead; it must not apply to this phase
			r.Since = o.Time.Add(time.Nanosecond)
		}
	}
}

// finish ends the rotation, and moves it to the past ones.
func (v *view) finish(s *document.DomainState) Action {
	outcome := document.OutcomeDone
	if v.r.Back {
		outcome = document.OutcomeRolledBack
	}
	s.EndRotation(outcome, v.now)
	return v.event("%s", outcome)
}
