package document

import (
	"strings"
	"time"

	"github.com/chancery-project/chancery/ca/document/wait"
)

// Phase is a stage of a rotation. It is complete once its gates have passed.
type Phase string

// Phases, in their order.
const (
	// PhasePrepare creates the successor's keys and certificates, or waits for external ones.
	PhasePrepare Phase = "prepare"
	// PhaseDistribute waits until every replica and consumer trusts the successor.
	PhaseDistribute Phase = "distribute"
	// PhaseIssue occurs only in migrations and partial root rotations. Both roots are trusted, and each signs for its
	// share of the identities, until the successor's share is 100%.
	PhaseIssue Phase = "issue"
	// PhaseActivate marks the successor active, and waits until every replica signs with it.
	PhaseActivate Phase = "activate"
	// PhaseReissue waits until every leaf of the predecessor has been replaced or has expired.
	PhaseReissue Phase = "reissue"
	// PhaseRetire removes the predecessor from the bundle, and waits until that is distributed.
	PhaseRetire Phase = "retire"
)

// Reason is why a rotation was started.
type Reason string

// Reasons.
const (
	ReasonRequested Reason = "asked" // by an admin
	// ReasonNow is an admin's request to replace certificates without waiting for their renewal.
	ReasonNow         Reason = "now"
	ReasonPolicy      Reason = "policy"      // the issuer is at half of its lifetime, or the root at its configured age
	ReasonCompromised Reason = "compromised" // the predecessor's key may be compromised: it is tainted
	ReasonFiles       Reason = "files"       // plugged-in files have changed
	ReasonUndo        Reason = "undo"        // an admin returns to the previous root; see Undo
)

// Urgent reports whether a rotation with this reason replaces certificates before their renewal is due.
func (r Reason) Urgent() bool { return r == ReasonCompromised || r == ReasonNow || r == ReasonUndo }

// Outcomes of rotations.
const (
	OutcomeDone       = "done"
	OutcomeAborted    = "aborted"
	OutcomeRolledBack = "rolled back"
	OutcomePreempted  = "preempted" // replaced by a rotation for a compromised key
)

// OverrideAll is the gate of the Override that records the forced removal of a compromised root.
const OverrideAll = "all"

// ActorDeadline is the actor of the overrides that a rotation makes when its deadline has passed.
const ActorDeadline = "deadline"

// ActorFailures is the actor of a pause that the server makes because programs fail. In Rotation.PausedBy, a colon and
// the failure follow it.
const ActorFailures = "failures"

// Rotation is a change of root or issuer in progress. A trust domain has at most one. Only package rotate/phases
// advances it.
type Rotation struct {
	ID     string        `json:"id"`   // hex, 8 bytes
	Kind   AuthorityKind `json:"kind"` // root: with the issuer below it; issuer: under the same root
	Reason Reason        `json:"reason"`
	Actor  string        `json:"actor"`

	// IDs of the predecessor and successor. The roots are empty in an issuer rotation. ToRoot and ToIssuer are empty
	// until they are created.
	FromRoot   string `json:"fromRoot,omitempty"`
	FromIssuer string `json:"fromIssuer,omitempty"`
	ToRoot     string `json:"toRoot,omitempty"`
	ToIssuer   string `json:"toIssuer,omitempty"`

	Started time.Time `json:"started"`
	Phase   Phase     `json:"phase"`
	Since   time.Time `json:"since"`   // when the phase began
	Version uint64    `json:"version"` // document version in which the phase began
	// Generation is the bundle generation that the phase's gate requires: first the one with the successor, then the
	// one without the predecessor.
	Generation uint64 `json:"generation,omitempty"`
	// NotBefore is the earliest time at which the old root may be removed from the bundle. A replica whose document is
	// unconfirmed signs no leaf under that root that expires later. It is pushed forward while the predecessor signs.
	// If the issuer's key is kept, it is also when the leaves with the old chain have expired.
	NotBefore time.Time `json:"notBefore,omitzero"`
	// Spread is when the gate "readers" begins its wait: when all replicas had acknowledged the phase's document
	// version. Until then, consumers that only read published roots may have read the old ones. It is zero before that,
	// or if there are no such consumers. If the gate waits for files whose use nothing confirms, Spread is when the
	// last of those files was written.
	Spread time.Time `json:"spread,omitzero"`
	// Delivered is when every replica, published copy and volume had the roots of distribute or retire. A container that
	// started later has loaded them. It is recorded only if some pod asks for restarts, and needs FormatRestarts.
	Delivered time.Time `json:"delivered,omitzero"`
	// Deadline is when a rotation for a compromised key proceeds without the consumers that still lag. It is zero if
	// the rotation waits for them.
	Deadline time.Time `json:"deadline,omitzero"`

	Paused    *time.Time `json:"paused,omitempty"` // when it was paused; no gate passes meanwhile
	PausedBy  string     `json:"pausedBy,omitempty"`
	Back      bool       `json:"back,omitempty"` // rolled back: From and To are swapped
	Overrides []Override `json:"overrides,omitempty"`
	// Held is set while the rotation is paused because programs fail, and the predecessor therefore signs again for
	// every identity that has not moved to the successor.
	Held bool `json:"held,omitempty"`
	// Theft is set if the reason is ReasonCompromised and the old root is external.
	Theft *Theft `json:"theft,omitempty"`

	// Migration is set if the successor is in another trust domain. Kind is then KindRoot. See PhaseIssue.
	Migration *Migration `json:"migration,omitempty"`
	// Partial is set if a root rotation in one trust domain begins with some identities. See PhaseIssue.
	Partial *Portion `json:"partial,omitempty"`
}

// HasSigned reports whether the successor may have signed a leaf. It may in every phase after PhaseDistribute.
func (r *Rotation) HasSigned() bool { return r.Phase != PhasePrepare && r.Phase != PhaseDistribute }

// PausedFor returns the failure that has paused the rotation, or "" if none has.
func (r *Rotation) PausedFor() string {
	if failure, is := strings.CutPrefix(r.PausedBy, ActorFailures+": "); is && r.Paused != nil {
		return failure
	}
	return ""
}

// Override is an admin's decision to pass a gate without evidence, for one phase, or to skip some consumers.
type Override struct {
	Gate    string    `json:"gate"`
	Phase   Phase     `json:"phase"`
	Because string    `json:"because"`
	Actor   string    `json:"actor"`
	Time    time.Time `json:"time"`
}

// Skips returns the consumers that an admin has skipped. r may be nil.
func (r *Rotation) Skips() (all []wait.Skip) {
	if r == nil {
		return nil
	}
	for _, o := range r.Overrides {
		if s, is := wait.SkipOf(o.Gate); is {
			all = append(all, s)
		}
	}
	return all
}
