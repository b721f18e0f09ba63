package phases

import (
	"cmp"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/chancery-project/chancery/ca/document"
	"github.com/chancery-project/chancery/internal/clock"
	"github.com/chancery-project/chancery/trust"
)

// The gates of the overrides that record a decision to go on despite failures. Both last for the whole rotation.
const (
	gateFailures    = "failures"     // accepts the failures that began before the override
	gateAllFailures = "all failures" // accepts later failures too
)

// restartFailed begins the description of a failed restart.
const restartFailed = "a restart has failed for "

// failureRule pauses a planned rotation when a program that worked begins to fail. The gates show only that roots and
// certificates were delivered, so without the pause it would go on to remove the way back.
type failureRule struct {
	doc      *document.Document
	state    *document.DomainState
	rotation *document.Rotation
	now      time.Time
	restarts Restarts

	status     *replicaStatus
	expiry     *expiryRule
	transition *transition
}

func newFailureRule(in *phaseInput) *failureRule {
	return &failureRule{
		doc: in.doc, state: in.state, rotation: in.rotation, now: in.now, status: newReplicaStatus(in),
		expiry: newExpiryRule(in), transition: newTransition(in), restarts: in.evidence.Restarts,
	}
}

// failure returns the description of a failure that began during the rotation and that nobody has accepted, or "".
func (fr *failureRule) failure() string {
	after := fr.rotation.Started
	for _, o := range fr.rotation.Overrides {
		switch o.Gate {
		case gateAllFailures:
			return ""
		case gateFailures:
			after = clock.Later(after, o.Time)
		}
	}
	for _, l := range fr.doc.Live() {
		n := fr.status.record(l.Replica)
		if n == nil {
			continue
		}
		// The field is a Unix time, a space, and a description.
		began, what, _ := strings.Cut(n.Evidence.Failure, " ")
		if seconds, err := strconv.ParseInt(began, 10, 64); err == nil && seconds >= after.Unix() {
			return what
		}
	}
	if fr.restarts != nil {
		if failed, what := fr.restarts.Failure(fr.rotation, fr.now); what != "" && !failed.Before(after) {
			return restartFailed + what
		}
	}
	return ""
}

// mustGoOn returns why a failure cannot keep the rotation paused, or "".
func (fr *failureRule) mustGoOn(failure string) string {
	r := fr.rotation
	from := fr.state.Succession().Predecessor()
	switch {
	case r.Reason == document.ReasonCompromised || !r.Deadline.IsZero():
		return "the old root has to be removed"
	case r.Back:
		return "it was rolled back"
	case r.Phase == document.PhaseRetire && strings.HasPrefix(failure, restartFailed): // a pause spares the other pods
		return ""
	case r.Phase == document.PhaseRetire || from == nil:
		return "the old issuer is gone"
	case fr.state.Parent != nil && r.Kind == document.KindRoot && fr.state.Parent.Root(r.FromRoot) == nil:
		return "the parent has removed the old root"
	}
	return cmp.Or(fr.expiry.predecessorExpires(), fr.expiry.expiresSoon(from))
}

// apply pauses the rotation for a new failure, or ends such a pause. It returns an event if it did either.
//
// An issuer rotation runs unattended, so it continues once nothing fails. A root rotation waits for an admin, because
// failures also stop when the traffic does.
func (fr *failureRule) apply(s *document.DomainState) []Action {
	r := s.Rotation
	failure := fr.failure()
	whyGoOn := fr.mustGoOn(cmp.Or(r.PausedFor(), failure))
	switch pausedForFailure := r.PausedFor() != ""; {
	case r.Paused == nil && failure != "" && whyGoOn == "" && r.Phase != document.PhasePrepare:
		r.Paused = new(fr.now.UTC())
		r.PausedBy = document.ActorFailures + ": " + failure
		r.Held = r.HasSigned() && r.Phase != document.PhaseRetire && !s.Succession().KeepsIssuerKey()
		fr.transition.extendNotBefore(s)
		return []Action{newEvent(fr.rotation, "paused in phase %s, because %s", r.Phase, failure)}
	case pausedForFailure && whyGoOn != "":
		fr.accept(r, gateAllFailures, "policy", whyGoOn)
		fr.transition.unpause(s)
		return []Action{newEvent(fr.rotation, "resumed despite failures, because %s", whyGoOn)}
	case pausedForFailure && failure == "" && r.Kind == document.KindIssuer:
		fr.transition.unpause(s)
		return []Action{newEvent(fr.rotation, "resumed, because nothing fails any more")}
	}
	return nil
}

// accept records an override of gateFailures or gateAllFailures, in place of any earlier one of gateFailures.
// It is dated a second ahead, because the start of a failure is known only in whole seconds.
func (fr *failureRule) accept(r *document.Rotation, gate, actor, because string) {
	r.Overrides = slices.DeleteFunc(r.Overrides, func(o document.Override) bool { return o.Gate == gateFailures })
	r.Overrides = append(r.Overrides, document.Override{
		Gate: gate, Phase: r.Phase, Because: because, Actor: actor, Time: overrideTime(fr.rotation, fr.now).Add(time.Second),
	})
}

// ResumeDespite is Resume for an admin who accepts the failures in the evidence, so that they do not pause the rotation
// again. If later is set, failures that begin afterwards do not pause it either.
func ResumeDespite(d *document.Document, td trust.Domain, actor string, e Evidence, later bool, now time.Time) error {
	if _, _, err := currentRotation(d, td, actor); err != nil {
		return err
	}
	r := d.Of(td).Rotation
	rule := newFailureRule(newPhaseInput(d, td, e, now))
	switch failure := rule.failure(); {
	case r.Paused == nil: // Resume returns the error
	case later:
		rule.accept(r, gateAllFailures, actor, "resumed with --ignore-failures")
	case failure != "":
		rule.accept(r, gateFailures, actor, "resumed although "+failure)
	}
	return Resume(d, td, actor, now)
}
