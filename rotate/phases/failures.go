package phases

import (
	"cmp"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/chancery-project/chancery/ca/document"
	"github.com/chancery-project/chancery/internal/clock"
	"github.com/chancery-project/chancery/internal/text"
	"github.com/chancery-project/chancery/trust"
)

// A planned rotation pauses by itself when a program that worked begins to fail. The gates show only that roots and
// certificates were delivered, so without the pause it would go on to remove the way back.

// The gates of the overrides that record a decision to go on despite failures. Both last for the whole rotation.
const (
	gateFailures    = "failures"     // accepts the failures that began before the override
	gateAllFailures = "all failures" // accepts later failures too
)

// failure returns the description of a failure that began during the rotation and that nobody has accepted, or "".
func (v *view) failure() string {
	after := v.r.Started
	for _, o := range v.r.Overrides {
		switch o.Gate {
		case gateAllFailures:
			return ""
		case gateFailures:
			after = clock.Later(after, o.Time)
		}
	}
	for _, l := range v.d.Live() {
		n := v.record(l.Replica)
		if n == nil {
			continue
		}
		// The field is a Unix time, a space, and a description.
		began, what, _ := strings.Cut(n.Evidence.Failure, " ")
		if seconds, err := strconv.ParseInt(began, 10, 64); err == nil && seconds >= after.Unix() {
			return what
		}
	}
	return ""
}

// mustGoOn returns why failures cannot keep the rotation paused, or "".
func (v *view) mustGoOn() string {
	from := v.s.Succession().Predecessor()
	switch {
	case v.r.Reason == document.ReasonCompromised || !v.r.Deadline.IsZero():
		return "the old root has to be removed"
	case v.r.Back:
		return "it was rolled back"
	case v.r.Phase == document.PhaseRetire || from == nil:
		return "the old issuer is gone"
	case v.s.Parent != nil && v.r.Kind == document.KindRoot && v.s.Parent.Root(v.r.FromRoot) == nil:
		return "the parent has removed the old root"
	}
	return cmp.Or(v.predecessorExpires(), v.expiresSoon(from))
}

// expiresSoon describes the expiry of an issuer that is too close for it to sign full lifetimes, or returns "".
func (v *view) expiresSoon(issuer *document.Authority) string {
	begin, lifetime, err := issuer.Lifetime()
	if expiry := begin.Add(lifetime); err == nil && expiry.Sub(v.now) < min(v.e.LeafTTL, lifetime/6) {
		return "the active issuer expires at " + text.Time(expiry)
	}
	return ""
}

// followFailures pauses the rotation for a new failure, or ends such a pause. It returns an event if it did either.
//
// An issuer rotation runs unattended, so it continues once nothing fails. A root rotation waits for an admin, because
// failures also stop when the traffic does.
func (v *view) followFailures(s *document.DomainState) []Action {
	r := s.Rotation
	failure := v.failure()
	whyGoOn := v.mustGoOn()
	switch pausedForFailure := r.PausedFor() != ""; {
	case r.Paused == nil && failure != "" && whyGoOn == "" && r.Phase != document.PhasePrepare:
		r.Paused = new(v.now.UTC())
		r.PausedBy = document.ActorFailures + ": " + failure
		r.Held = r.HasSigned() && !s.Succession().KeepsIssuerKey()
		v.extendNotBefore(s)
		return []Action{v.event("paused in phase %s, because %s", r.Phase, failure)}
	case pausedForFailure && whyGoOn != "":
		v.acceptFailures(r, gateAllFailures, "policy", whyGoOn)
		v.unpause(s)
		return []Action{v.event("resumed despite failures, because %s", whyGoOn)}
	case pausedForFailure && failure == "" && r.Kind == document.KindIssuer:
		v.unpause(s)
		return []Action{v.event("resumed, because nothing fails any more")}
	}
	return nil
}

// acceptFailures records an override of gateFailures or gateAllFailures, in place of any earlier one of gateFailures.
// It is dated a second ahead, because the start of a failure is known only in whole seconds.
func (v *view) acceptFailures(r *document.Rotation, gate, actor, because string) {
	r.Overrides = slices.DeleteFunc(r.Overrides, func(o document.Override) bool { return o.Gate == gateFailures })
	r.Overrides = append(r.Overrides, document.Override{
		Gate: gate, Phase: r.Phase, Because: because, Actor: actor, Time: v.overrideTime().Add(time.Second),
	})
}

// unpause ends any pause. If the predecessor has signed during it, the replicas must show again that they have stopped.
func (v *view) unpause(s *document.DomainState) {
	r := s.Rotation
	if r.Held && (r.Phase == document.PhaseActivate || r.Phase == document.PhaseReissue) {
		v.beginPhase(r, document.PhaseActivate)
	}
	s.Succession().EndHold(v.now)
	r.Paused = nil
	r.PausedBy = ""
}

// ResumeDespite is Resume for an admin who accepts the failures in the evidence, so that they do not pause the rotation
// again. If later is set, failures that begin afterwards do not pause it either.
func ResumeDespite(d *document.Document, td trust.Domain, actor string, e Evidence, later bool, now time.Time) error {
	if _, _, err := currentRotation(d, td, actor); err != nil {
		return err
	}
	v := newView(d, td, e, now)
	switch failure := v.failure(); {
	case v.r.Paused == nil: // Resume returns the error
	case later:
		v.acceptFailures(v.r, gateAllFailures, actor, "resumed with --ignore-failures")
	case failure != "":
		v.acceptFailures(v.r, gateFailures, actor, "resumed although "+failure)
	}
	return Resume(d, td, actor, now)
}
