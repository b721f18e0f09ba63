package adminapi

import (
	"maps"
	"slices"
	"time"

	"google.golang.org/protobuf/types/known/durationpb"
	"google.golang.org/protobuf/types/known/timestamppb"

	"github.com/chancery-project/chancery/api/chanceryv1"
	"github.com/chancery-project/chancery/api/syncwire"
	"github.com/chancery-project/chancery/ca/document"
	"github.com/chancery-project/chancery/ca/document/wait"
	"github.com/chancery-project/chancery/health"
	"github.com/chancery-project/chancery/internal/clock"
	"github.com/chancery-project/chancery/internal/collect"
	"github.com/chancery-project/chancery/internal/rpc"
	"github.com/chancery-project/chancery/rotate/phases"
	"github.com/chancery-project/chancery/rotate/planner"
)

// Describe returns the current rotation and past ones.
func (d *Rotations) Describe() *chanceryv1.RotationStatus {
	s := d.config.Manager.Status()
	now := time.Now()
	resp := &chanceryv1.RotationStatus{
		Time: timestamppb.New(now), Version: s.Version, TrustDomain: s.Domain.String(), Rotation: d.current(&s, now),
	}
	if u := s.Undo; u != nil {
		resp.Undo = &chanceryv1.RotationStatus_Undo{Rotation: u.Rotation, Root: u.Root, Until: timestamppb.New(u.Until)}
	}
	if c := s.Cross; c != nil {
		resp.CrossCertificate = &chanceryv1.RotationStatus_CrossCertificate{
			Signer: c.Signer, Root: c.Root, Until: timestamppb.New(c.Until), Stopped: c.Stopped,
		}
	}
	for _, u := range s.Former {
		resp.Former = append(resp.Former, &chanceryv1.FormerUse{
			Kind: u.Kind, Who: u.Who, Detail: u.Detail, Count: u.Count,
		})
	}
	for i := range s.Past {
		p := &s.Past[i]
		one := describe(&p.Rotation)
		one.Ended = timestamppb.New(p.Ended)
		one.Outcome = p.Outcome
		resp.Past = append(resp.Past, one)
	}
	return resp
}

// Problems returns the health findings about rotations: issuers whose chains some consumers reject, programs that keep
// old roots, and the problems of a cross-certificate.
func (d *Rotations) Problems() (all []health.Finding) {
	m := d.config.Manager
	rejected := m.Planner.Issuers.Rejected()
	for _, id := range slices.Sorted(maps.Keys(rejected)) {
		all = append(all, health.Found("chain.unsupported", health.Warning, "issuer "+id,
			"has a chain that consumers cannot verify: %v", rejected[id]))
	}
	stale, ending, compromised := m.Planner.CrossAdvice.CrossProblems()
	all = append(all, health.Lasted(m.Planner.Readers.RootsOverdue(), slices.Concat(
		health.Warn("program.stale-roots", "some programs", "keep their old roots", stale),
		health.Warn("program.stale-roots", syncwire.UnreadSubject, "may keep their old roots, judging by access times",
			m.Planner.Dependents.UnreadRoots()))...)...)
	if harm, seen := m.Planner.CrossAdvice.CrossHarm(); seen {
		all = append(all, health.Found("cross.rejected", health.Warning, "the cross-certificate", "%s", harm))
	}
	if ending != "" {
		all = append(all, health.Found("cross.ending", health.Warning, "the cross-certificate", "%s", ending))
	}
	if compromised != "" {
		all = append(all, health.Found("cross.compromised", health.Critical, "the compromised root",
			"is cross-signed: %s", compromised))
	}
	return all
}

// Current returns the rotation in progress, or nil.
func (d *Rotations) Current() *chanceryv1.Rotation {
	s := d.config.Manager.Status()
	return d.current(&s, time.Now())
}

// current describes the rotation in progress, with its gates and time estimates. It returns nil if there is none.
func (d *Rotations) current(s *planner.Status, now time.Time) *chanceryv1.Rotation {
	if s.Rotation == nil {
		return nil
	}
	out := describe(s.Rotation)
	out.Trouble = s.Failure
	out.Prospect = describeProspect(d.config.Manager.Planner.Prospects.Remaining(s))
	for _, g := range s.Gates {
		out.Gates = append(out.Gates, &chanceryv1.Gate{
			Name: g.Name, Passed: g.Passed, Overridden: g.Overridden, Have: g.Have, Want: g.Want, Waiting: g.Waiting,
			Waits: collect.Map(g.Waits(), describeWait), Until: rpc.OptionalTimestamp(health.TimeOrNil(g.Until)),
		})
	}
	if s.Phases != nil {
		e := estimate{s.Phases, s, now}
		// The phase issue has no estimate, because an admin ends it.
		if most, ok := e.phase(s.Rotation.Phase); ok && s.Rotation.Phase != document.PhaseIssue {
			out.PhaseEstimate = durationpb.New(most)
		}
		if at, ok := e.latest(""); ok {
			out.Latest = timestamppb.New(at)
		}
		// A compromised root stays trusted until the phase retire begins.
		if s.Rotation.Reason == document.ReasonCompromised && s.Rotation.Phase != document.PhaseRetire {
			if at, ok := e.latest(document.PhaseRetire); ok {
				out.TrustedUntil = timestamppb.New(at)
			}
		}
	}
	// A deadline for removing the compromised root may come before those estimates.
	if !s.RemovedBy.IsZero() {
		out.Latest = earlier(out.Latest, s.RemovedBy.Add(phases.DeadlineGrace))
		if s.Rotation.Phase != document.PhaseRetire {
			out.TrustedUntil = earlier(out.TrustedUntil, s.RemovedBy)
		}
	}
	return out
}

func describeWait(w wait.Wait) *chanceryv1.RotationWait {
	return &chanceryv1.RotationWait{
		Phase: w.Phase, Gate: w.Gate, Who: w.Who, Why: w.Why, Expected: rpc.OptionalTimestamp(health.TimeOrNil(w.Expected)),
		Until: rpc.OptionalTimestamp(health.TimeOrNil(w.Until)), Command: w.Command, Consumer: w.Consumer,
		Lasts:  durationpb.New(w.Lasts),
		Remedy: w.Remedy, LastResort: w.LastResort,
	}
}

// describeProspect converts a forecast of a rotation's waits. It returns nil for one without phases.
func describeProspect(p wait.Prospect) *chanceryv1.RotationProspect {
	if len(p.Phases) == 0 {
		return nil
	}
	out := &chanceryv1.RotationProspect{
		Time: timestamppb.Now(), Phases: p.Phases, Later: collect.Map(p.Later, describeWait), Step: durationpb.New(p.Step),
		ReissueTime: durationpb.New(p.ReissueTime), AbsentUntil: rpc.Timestamp(p.AbsentUntil),
	}
	if p.Polling > 0 {
		out.Polling = durationpb.New(p.Polling)
	}
	return out
}

// describe converts the stored fields of a rotation, which may be a past one.
func describe(r *document.Rotation) *chanceryv1.Rotation {
	out := &chanceryv1.Rotation{
		Id: r.ID, Kind: string(r.Kind), Reason: string(r.Reason), Actor: r.Actor, FromRoot: r.FromRoot,
		FromIssuer: r.FromIssuer, ToRoot: r.ToRoot, ToIssuer: r.ToIssuer,
		Started: timestamppb.New(r.Started), Phase: string(r.Phase), Since: timestamppb.New(r.Since),
		PausedBy: r.PausedBy, Back: r.Back,
	}
	if failure := r.PausedFor(); failure != "" {
		out.PausedBy = document.ActorFailures
		out.PausedBecause = failure
	}
	if m := r.Migration; m != nil {
		out.FromDomain = m.From
		out.ToDomain = m.To
	}
	portion, _ := r.Portion()
	out.Partial = r.Partial != nil
	out.Share = uint32(max(0, portion.Share))
	out.Namespaces = portion.Namespaces
	out.Deadline = rpc.Timestamp(r.Deadline)
	out.Paused = rpc.OptionalTimestamp(r.Paused)
	for _, o := range r.Overrides {
		out.Overrides = append(out.Overrides, &chanceryv1.RotationOverride{
			Gate: o.Gate, Phase: string(o.Phase), Because: o.Because, Actor: o.Actor, Time: timestamppb.New(o.Time),
		})
	}
	return out
}

// estimate computes upper bounds on the duration of a rotation.
type estimate struct {
	plan   []planner.PlannedPhase
	status *planner.Status
	now    time.Time
}

// phase returns how long a phase takes at most.
func (e *estimate) phase(p document.Phase) (most time.Duration, ok bool) {
	i := e.index(p)
	if i < 0 {
		return 0, false
	}
	return e.plan[i].Most, true
}

// index returns the position of a phase in the plan, or -1.
func (e *estimate) index(p document.Phase) int {
	return slices.IndexFunc(e.plan, func(x planner.PlannedPhase) bool { return x.Phase == p })
}

// latest returns the latest time at which the given later phase begins, or at which the rotation finishes if the plan
// has no such phase. It returns false if there is no such bound: the rotation is paused, it waits for an admin, or a
// gate that has not passed has no time limit.
func (e *estimate) latest(phase document.Phase) (time.Time, bool) {
	r := e.status.Rotation
	i := e.index(r.Phase)
	if i < 0 || r.Paused != nil {
		return time.Time{}, false
	}
	// An admin decides when the remaining identities move.
	if portion, has := r.Portion(); has && e.index(document.PhaseIssue) >= i && portion.Share < phases.All {
		return time.Time{}, false
	}
	end := e.now
	if r.Phase != document.PhasePrepare { // otherwise the estimate of distribute covers it
		end = clock.Later(end, e.status.SilenceLimit)
	}
	for _, g := range e.status.Gates {
		switch {
		case g.Name == phases.GateRestarts && g.Want > 0 && r.Phase != document.PhaseRetire:
			return time.Time{}, false // an admin restarts them again in retire
		case g.Passed:
		case !g.Until.IsZero():
			end = clock.Later(end, g.Until)
		// The phase prepare creates the successor. That depends only on the server, so its estimate serves as a limit.
		case r.Phase == document.PhasePrepare && e.now.Before(r.Since.Add(e.plan[i].Most)):
			end = clock.Later(end, r.Since.Add(e.plan[i].Most))
		default:
			return time.Time{}, false
		}
	}
	for _, p := range e.plan[i+1:] {
		if p.Phase == phase {
			break
		}
		end = end.Add(p.Most)
	}
	return end, true
}

// earlier returns the earlier of two bounds, of which the first may be nil.
func earlier(a *timestamppb.Timestamp, b time.Time) *timestamppb.Timestamp {
	if a != nil && a.AsTime().Before(b) {
		return a
	}
	return timestamppb.New(b)
}
