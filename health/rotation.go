package health

import (
	"math"
	"slices"
	"strings"
	"time"

	"github.com/chancery-project/chancery/api/chanceryv1"
	"github.com/chancery-project/chancery/ca/document"
	"github.com/chancery-project/chancery/ca/document/wait"
	"github.com/chancery-project/chancery/internal/text"
)

// Rotation is a root or issuer rotation, or a migration, that is in progress.
type Rotation struct {
	ID            string     `json:"id"`
	Kind          string     `json:"kind"` // "root" or "issuer"
	Reason        string     `json:"reason"`
	FromDomain    string     `json:"fromDomain,omitempty"` // of a migration
	ToDomain      string     `json:"toDomain,omitempty"`
	Started       time.Time  `json:"started"`
	Phase         string     `json:"phase"`
	Since         time.Time  `json:"phaseSince"`
	PhaseEstimate *float64   `json:"phaseEstimateSeconds,omitempty"` // an upper bound; nil if unknown
	Latest        *time.Time `json:"latestEnd,omitempty"`
	TrustedUntil  *time.Time `json:"trustedUntil,omitempty"` // when a compromised root leaves the bundle at the latest
	Paused        *time.Time `json:"paused,omitempty"`
	PausedBy      string     `json:"pausedBy,omitempty"`
	// PausedBecause is the failure for which the server has paused it.
	PausedBecause string     `json:"pausedBecause,omitempty"`
	Back          bool       `json:"rolledBack"`
	Failure       string     `json:"trouble,omitempty"` // the leader's last error
	Gates         []Gate     `json:"gates"`             // of the current phase; empty if read from files
	Overrides     []Override `json:"overrides"`
	// Details is what `rotate status` shows, which a response to GetStatus repeats. It is nil if read from files.
	Details *chanceryv1.Rotation `json:"-"`
}

// Gate is a condition that must hold before a phase finishes.
type Gate struct {
	Name       string   `json:"name"`
	Passed     bool     `json:"passed"`
	Overridden bool     `json:"overridden"`
	Have       uint64   `json:"have"` // progress towards Want; both are 0 for a gate without a count
	Want       uint64   `json:"want"`
	Waiting    []string `json:"waiting"` // a sample of what it waits for, with reasons
}

// Override records that a gate was passed without its evidence.
type Override struct {
	Gate    string    `json:"gate"`
	Phase   string    `json:"phase"`
	Because string    `json:"because"`
	Actor   string    `json:"actor"`
	Time    time.Time `json:"time"`
}

// RotationOf returns the rotation in a document, without its gates, or nil if there is none.
func RotationOf(d *document.DomainState) *Rotation {
	if d == nil || d.Rotation == nil {
		return nil
	}
	r := d.Rotation
	out := &Rotation{
		ID: r.ID, Kind: string(r.Kind), Reason: string(r.Reason), Started: r.Started, Phase: string(r.Phase),
		Since: r.Since, Paused: r.Paused, PausedBy: r.PausedBy, Back: r.Back,
		Gates: []Gate{}, Overrides: []Override{},
	}
	if failure := r.PausedFor(); failure != "" {
		out.PausedBy = document.ActorFailures
		out.PausedBecause = failure
	}
	if m := r.Migration; m != nil {
		out.FromDomain = m.From
		out.ToDomain = m.To
	}
	for _, o := range r.Overrides {
		out.Overrides = append(out.Overrides, Override{o.Gate, string(o.Phase), o.Because, o.Actor, o.Time})
	}
	return out
}

// Thresholds for rotations.
const (
	lateFactor           = 2                // a phase may take this multiple of its estimate
	minPhaseTimeout      = 10 * time.Minute // but is never late before this
	defaultPhaseTimeout  = 24 * time.Hour   // for a phase without an estimate
	chainTimeout         = time.Minute      // for the gate chain, which only an admin can make pass
	longPause            = 24 * time.Hour
	longPauseCompromised = time.Hour // for a rotation after a compromise
)

// judgeRotation reports a rotation that is stalled, paused for long or failing, and its overrides.
func judgeRotation(r *Rotation, now time.Time) (all []Finding) {
	if r == nil {
		return nil
	}
	subject := r.Name()
	maxPause := longPause
	if r.Reason == string(document.ReasonCompromised) {
		maxPause = longPauseCompromised
	}
	since := now.Sub(r.Since)
	switch {
	case r.Paused != nil && r.PausedBecause != "":
		all = append(all, Found("rotation.paused", Warning, subject, "has paused in phase %s, because %s",
			r.Phase, r.PausedBecause))
	case r.Paused != nil && now.Sub(*r.Paused) > maxPause:
		all = append(all, Found("rotation.paused", Warning, subject, "has been paused for %s, by %s, in phase %s",
			Span(now.Sub(*r.Paused)), r.PausedBy, r.Phase))
	case r.Paused == nil && (since > r.phaseTimeout() || (since > chainTimeout && r.awaitsChain())):
		all = append(all, Found("rotation.waiting", Warning, subject, "has been in phase %s for %s%s", r.Phase,
			Span(since), r.waitsFor()))
	}
	if r.Failure != "" {
		all = append(all, Lasted(since, Found("rotation.failing", Warning, subject, "is failing in phase %s: %s",
			r.Phase, r.Failure))...)
	}
	for _, o := range r.Overrides {
		if skip, is := wait.SkipOf(o.Gate); is {
			all = append(all, Found("rotation.overridden", Warning, subject, "skips %s, by %s at %s: %s",
				skip, o.Actor, text.Time(o.Time), o.Because))
			continue
		}
		all = append(all, Found("rotation.overridden", Warning, subject,
			"passed gate %s of phase %s without its evidence, by %s at %s: %s", o.Gate, o.Phase, o.Actor,
			text.Time(o.Time), o.Because))
	}
	return all
}

// Name returns the subject of findings about the rotation.
func (r *Rotation) Name() string {
	from := r.FromDomain
	to := r.ToDomain
	if r.Back { // a rollback swaps the domains; name the original direction
		from, to = to, from
	}
	if to != "" {
		return "migration " + r.ID + " from " + from + " to " + to
	}
	return "rotation " + r.ID + " of the " + r.Kind
}

// phaseTimeout returns how long the phase may last before it is reported.
func (r *Rotation) phaseTimeout() time.Duration {
	if r.Phase == string(document.PhaseIssue) { // a migration stays in this phase until an admin moves it on
		return math.MaxInt64
	}
	if r.PhaseEstimate == nil {
		return defaultPhaseTimeout
	}
	return max(minPhaseTimeout, time.Duration(lateFactor**r.PhaseEstimate*float64(time.Second)))
}

// awaitsChain reports whether the rotation waits because its new chain would break something.
func (r *Rotation) awaitsChain() bool {
	return slices.ContainsFunc(r.Gates, func(g Gate) bool { return g.Name == "chain" && !g.Passed })
}

// Awaited says what a gate waits for, to follow the words "waiting for". Most gates are named after what they wait for.
func (g Gate) Awaited() string {
	switch g.Name {
	case "wait":
		return "old certificates to expire"
	case "stragglers":
		return "a lost replica's certificates to expire"
	}
	return g.Name
}

// waitsFor returns the end of a finding that lists the gates that have not passed, or "" if all have.
func (r *Rotation) waitsFor() string {
	var words []string
	for _, g := range r.Gates {
		if g.Passed {
			continue
		}
		one := g.Awaited()
		if len(g.Waiting) > 0 {
			one += " (" + strings.Join(g.Waiting, "; ") + ")"
		}
		words = append(words, one)
	}
	if len(words) == 0 {
		return ""
	}
	return ", and waits for " + strings.Join(words, ", ")
}
