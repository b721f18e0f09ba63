package rotate

import (
	"cmp"
	"slices"
	"time"

	"google.golang.org/protobuf/types/known/durationpb"

	"github.com/chancery-project/chancery/admin/status"
	"github.com/chancery-project/chancery/api/adminv1"
	"github.com/chancery-project/chancery/api/chanceryv1"
	"github.com/chancery-project/chancery/ca/document"
	"github.com/chancery-project/chancery/internal/collect"
	"github.com/chancery-project/chancery/internal/rpc"
	"github.com/chancery-project/chancery/internal/text"
	"github.com/chancery-project/chancery/rotate/forecast"
	"github.com/chancery-project/chancery/rotate/phases"
)

// The output of -o json, which the package comment documents. Fields are added, never changed.

// statusJSON is the output of `chancery rotate status` and of the commands that change a rotation.
type statusJSON struct {
	TrustDomain string         `json:"trustDomain"`
	Time        time.Time      `json:"time"`
	Version     uint64         `json:"version"`
	Rotation    *rotationJSON  `json:"rotation,omitempty"`
	Past        []rotationJSON `json:"past"`
	Former      []useJSON      `json:"former,omitempty"`
	Lagging     *laggingJSON   `json:"lagging,omitempty"`
	Unverified  *laggingJSON   `json:"unverified,omitempty"`
	Notes       []string       `json:"notes,omitempty"`
	Consumers   *assuranceJSON `json:"consumers,omitempty"`
	FilesAtRisk *laggingJSON   `json:"filesAtRisk,omitempty"` // only after a command that makes a rotation urgent
	Undo        *undoJSON      `json:"undo,omitempty"`
	Cross       *crossJSON     `json:"crossCertificate,omitempty"`

	Clusters      []status.Cluster `json:"clusters,omitempty"`
	ClustersError string           `json:"clustersError,omitempty"`

	listed listing // the consumers, as the replicas have listed them
	// helmUpgrade begins the command that upgrades the servers' Helm release. It is set only if no rotation is in
	// progress, or in a watch.
	helmUpgrade string
}

// undoJSON is the old root that the servers have kept.
type undoJSON struct {
	Rotation string    `json:"rotation"`
	Root     string    `json:"root"`
	Until    time.Time `json:"until"`
}

// useJSON is a remaining use of a migration's old trust domain.
type useJSON struct {
	Kind   string `json:"kind"`
	Who    string `json:"who"`
	Detail string `json:"detail"`
	Count  uint64 `json:"count,omitempty"`
}

// rotationJSON is a rotation.
type rotationJSON struct {
	ID            string          `json:"id"`
	Kind          string          `json:"kind"`
	Reason        string          `json:"reason"`
	Actor         string          `json:"actor"`
	FromRoot      string          `json:"fromRoot,omitempty"`
	FromIssuer    string          `json:"fromIssuer,omitempty"`
	ToRoot        string          `json:"toRoot,omitempty"`
	ToIssuer      string          `json:"toIssuer,omitempty"`
	FromDomain    string          `json:"fromDomain,omitempty"`
	ToDomain      string          `json:"toDomain,omitempty"`
	Share         *uint32         `json:"share,omitempty"`
	Namespaces    []string        `json:"namespaces,omitempty"`
	Started       time.Time       `json:"started"`
	Phase         string          `json:"phase"`
	Since         time.Time       `json:"phaseSince"`
	PhaseEstimate *float64        `json:"phaseEstimateSeconds,omitempty"`
	Expected      time.Time       `json:"expectedEnd,omitzero"`
	Waits         []forecast.Wait `json:"waits,omitzero"`
	Latest        *time.Time      `json:"latestEnd,omitempty"`
	Deadline      *time.Time      `json:"deadline,omitempty"`
	AbsentUntil   *time.Time      `json:"absentUntil,omitempty"`
	TrustedUntil  *time.Time      `json:"trustedUntil,omitempty"`
	Paused        *time.Time      `json:"paused,omitempty"`
	PausedBy      string          `json:"pausedBy,omitempty"`
	PausedBecause string          `json:"pausedBecause,omitempty"`
	Back          bool            `json:"rolledBack"`
	Gates         []gateJSON      `json:"gates"`
	Overrides     []overrideJSON  `json:"overrides"`
	Failure       string          `json:"trouble,omitempty"`
	Ended         *time.Time      `json:"ended,omitempty"`
	Outcome       string          `json:"outcome,omitempty"`
}

// gateJSON is a gate of the phase.
type gateJSON struct {
	Name       string     `json:"name"`
	Passed     bool       `json:"passed"`
	Overridden bool       `json:"overridden"`
	Have       uint64     `json:"have"`
	Want       uint64     `json:"want"`
	Waiting    []string   `json:"waiting"`
	Until      *time.Time `json:"until,omitempty"`
}

// overrideJSON is an override.
type overrideJSON struct {
	Gate    string    `json:"gate"`
	Phase   string    `json:"phase"`
	Because string    `json:"because"`
	Actor   string    `json:"actor"`
	Time    time.Time `json:"time"`
}

// planJSON is `chancery rotate plan -o json`.
type planJSON struct {
	Kind        string         `json:"kind"`
	Reason      string         `json:"reason"`
	ToDomain    string         `json:"toDomain,omitempty"`
	FromRoot    string         `json:"fromRoot,omitempty"`
	FromIssuer  string         `json:"fromIssuer,omitempty"`
	NewRoot     string         `json:"newRoot,omitempty"`
	Phases      []phaseJSON    `json:"phases"`
	Least       float64        `json:"leastSeconds"`
	Most        float64        `json:"mostSeconds"`
	Notes       []string       `json:"notes"`
	Breaks      []string       `json:"breaks,omitempty"`
	Consumers   *assuranceJSON `json:"consumers,omitempty"`
	FilesAtRisk *laggingJSON   `json:"filesAtRisk,omitempty"`

	Expected    float64         `json:"expectedSeconds"`
	WithNow     float64         `json:"expectedSecondsWithNow"`
	WithoutNow  float64         `json:"expectedSecondsWithoutNow"`
	Predictable bool            `json:"predictable"`
	Waits       []forecast.Wait `json:"waits"`

	now      time.Time // the server's clock
	busy     bool      // another rotation has to finish first
	foreseen bool      // all replicas have said what they would wait for

	needsForce bool // the server refuses to start it otherwise
}

// phaseJSON is a phase of a plan.
type phaseJSON struct {
	Phase    string   `json:"phase"`
	Does     string   `json:"does"`
	WaitsFor []string `json:"waitsFor"`
	Least    float64  `json:"leastSeconds"`
	Most     float64  `json:"mostSeconds"`
}

// statusOf converts a status, without any list of consumers.
func statusOf(r *chanceryv1.RotationStatus) statusJSON { return statusWith(r, listing{}) }

// statusWith converts a status, and forecasts the rotation's waits and its end from the listed consumers.
func statusWith(r *chanceryv1.RotationStatus, listed listing) statusJSON {
	s := statusJSON{TrustDomain: r.GetTrustDomain(), Time: r.GetTime().AsTime(), Version: r.GetVersion(),
		Past: []rotationJSON{}, Notes: r.GetNotes(), listed: listed}
	if x := r.GetRotation(); x != nil {
		s.Rotation = new(rotationOf(x))
		o := forecast.OfRotation(x, listed.Consumers, s.Time)
		s.Rotation.Waits = o.Waits
		if o.Predictable {
			s.Rotation.Expected = o.End.Round(time.Second)
		}
	}
	for _, x := range r.GetPast() {
		s.Past = append(s.Past, rotationOf(x))
	}
	if c := r.GetCrossCertificate(); c != nil {
		s.Cross = &crossJSON{c.GetSigner(), c.GetRoot(), c.GetUntil().AsTime(), c.GetStopped()}
	}
	if u := r.GetUndo(); u != nil {
		s.Undo = &undoJSON{u.GetRotation(), u.GetRoot(), u.GetUntil().AsTime()}
	}
	for _, u := range r.GetFormer() {
		s.Former = append(s.Former, useJSON{u.GetKind(), u.GetWho(), u.GetDetail(), u.GetCount()})
	}
	return s
}

func rotationOf(x *chanceryv1.Rotation) rotationJSON {
	r := rotationJSON{
		ID: x.GetId(), Kind: x.GetKind(), Reason: x.GetReason(), Actor: x.GetActor(), FromRoot: x.GetFromRoot(),
		FromIssuer: x.GetFromIssuer(), ToRoot: x.GetToRoot(), ToIssuer: x.GetToIssuer(),
		Started: x.GetStarted().AsTime(), Phase: x.GetPhase(), Since: x.GetSince().AsTime(),
		Latest: rpc.OptionalTime(x.GetLatest()), Deadline: rpc.OptionalTime(x.GetDeadline()),
		AbsentUntil: rpc.OptionalTime(x.GetProspect().GetAbsentUntil()),
		Paused:      rpc.OptionalTime(x.GetPaused()), PausedBy: x.GetPausedBy(), PausedBecause: x.GetPausedBecause(),
		Back: x.GetBack(), Gates: []gateJSON{}, Overrides: []overrideJSON{}, Failure: x.GetTrouble(),
		TrustedUntil: rpc.OptionalTime(x.GetTrustedUntil()), Ended: rpc.OptionalTime(x.GetEnded()),
		Outcome: x.GetOutcome(),
	}
	if x.GetToDomain() != "" || x.GetPartial() {
		r.FromDomain = x.GetFromDomain()
		r.ToDomain = x.GetToDomain()
		r.Share = new(x.GetShare())
		r.Namespaces = x.GetNamespaces()
	}
	if d := x.GetPhaseEstimate(); d != nil {
		r.PhaseEstimate = new(d.AsDuration().Seconds())
	}
	for _, g := range x.GetGates() {
		r.Gates = append(r.Gates, gateJSON{g.GetName(), g.GetPassed(), g.GetOverridden(), g.GetHave(), g.GetWant(),
			orEmpty(g.GetWaiting()), rpc.OptionalTime(g.GetUntil())})
	}
	for _, o := range x.GetOverrides() {
		r.Overrides = append(r.Overrides, overrideJSON{o.GetGate(), o.GetPhase(), o.GetBecause(), o.GetActor(),
			o.GetTime().AsTime()})
	}
	return r
}

// planOf converts the server's plan for request q, and adds the forecast for the consumers c.
func planOf(q *chanceryv1.StartRotationRequest, r *chanceryv1.PlanRotationResponse, c forecast.Consumers) planJSON {
	p := planJSON{
		Kind: q.GetKind(), Reason: cmp.Or(q.GetReason(), "asked"), ToDomain: q.GetToDomain(), FromRoot: r.GetFromRoot(),
		FromIssuer: r.GetFromIssuer(), NewRoot: r.GetNewRoot(), Phases: []phaseJSON{}, Notes: orEmpty(r.GetNotes()),
		Breaks: r.GetBreaks(), busy: r.GetBusy(), needsForce: len(r.GetBreaks()) > 0,
	}
	if p.FromRoot != "" { // a compromised issuer rotates its root too
		p.Kind = "root"
	}
	for _, x := range r.GetPhases() {
		one := phaseJSON{x.GetPhase(), x.GetDoes(), orEmpty(x.GetWaitsFor()), secondsOf(x.GetLeast()),
			secondsOf(x.GetMost())}
		p.Phases = append(p.Phases, one)
		p.Least += one.Least
		p.Most += one.Most
	}
	p.foresee(r.GetProspect(), c)
	// The consumers in OneDomain would hold up a migration until the admin corrects them.
	if p.ToDomain != "" && len(c.OneDomain) > 0 {
		describe := func(l *adminv1.Laggard) string { return forecast.Who(l) + ": " + l.Why + "; " + l.Remedy }
		p.Breaks = slices.Concat(p.Breaks, text.First(collect.Map(c.OneDomain, describe), maxDelivered))
		p.Predictable = false
	}
	if d := q.GetDeadline(); d != nil {
		p.Least = min(p.Least, secondsOf(d))
		p.Expected = min(p.Expected, secondsOf(d)+phases.DeadlineGrace.Seconds())
	}
	return p
}

// foresee adds the waits, and the expected times with and without --now. It then adjusts Least and Most, the bounds
// from the phases, so that they agree with the forecast.
func (p *planJSON) foresee(prospect *chanceryv1.RotationProspect, c forecast.Consumers) {
	p.now = prospect.GetTime().AsTime()
	p.foreseen = c.Foreseen
	left := func(t time.Time) float64 { return t.Sub(p.now).Round(time.Second).Seconds() }
	o := forecast.OfPlan(prospect, c, false)
	hurried := forecast.OfPlan(prospect, c, true)
	p.WithoutNow = left(o.End)
	p.WithNow = left(hurried.End)
	if document.Reason(p.Reason).Urgent() {
		o = hurried
	}
	p.Expected = left(o.End)
	p.Predictable = o.Predictable
	p.Waits = o.Waits
	if p.foreseen {
		p.Least = min(p.Least, p.Expected)
		p.Most = max(p.Most, p.Expected)
	}
	for _, w := range o.Waits {
		p.Least = max(p.Least, left(w.Until))
	}
}

func secondsOf(d *durationpb.Duration) float64 { return d.AsDuration().Seconds() }

func orEmpty(s []string) []string { return append([]string{}, s...) }
