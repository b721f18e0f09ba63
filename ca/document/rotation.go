package document

import (
	"slices"
	"strings"
	"time"

	"github.com/chancery-project/chancery/ca/document/wait"
	"github.com/chancery-project/chancery/internal/collect"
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

// PastRotation is a finished rotation.
type PastRotation struct {
	Rotation
	Ended   time.Time `json:"ended"`
	Outcome string    `json:"outcome"`
	// Exposed holds the root and the issuer that were still kept for the rotation's undo when a later compromise was
	// declared, in the form of Authority.TaintKey.
	Exposed []string `json:"exposed,omitempty"`
	// Readmitted holds the IDs of the roots that it gave up, and that an admin has allowed again.
	Readmitted []string `json:"readmitted,omitempty"`
}

// MaxPast bounds the rotations that a document remembers of each trust domain, apart from those that tainted a key.
const MaxPast = 10

// Goal is what a phase's gate requires of each consumer: to trust a bundle generation, or to stop using some issuers.
// The zero Goal requires nothing.
type Goal struct {
	// Generation is the lowest bundle generation that the consumer and everything it serves must have acknowledged, or
	// 0.
	Generation uint64
	// Leave holds sorted issuer IDs. Each of the consumer's leaves from them must have expired, or have an acknowledged
	// replacement.
	Leave []string
	// Shown marks a goal that is informational: no gate waits for it, and it may last for weeks. Consumers that have
	// not reached it are only displayed.
	Shown bool

	// The fields below follow from the phase, like Shown. Equal ignores them, and they are not stored.

	// Live is set in root rotations. They wait for a live client that has not renewed, even after its certificate has
	// expired.
	Live bool
	// Urgent is set while a stolen root is still trusted. Live clients are then remembered for the last phase, but
	// are not waited for beyond their expiry.
	Urgent bool
	// Planned is set if the rotation also waits for what agents report about their programs. A rotation for a
	// compromised key does not, nor does one that has a deadline. Switching is set while a planned rotation distributes
	// a new root.
	Planned, Switching bool
	// Compromised is set in every phase of a rotation for a compromised key. Replicas then report each step at once.
	Compromised bool
	// From is the trust domain that a migration leaves, from the phase issue on.
	From string
	// PinnedOnly narrows the goal to clients that ask for From by name: they must hold the new name before the old
	// one is refused.
	PinnedOnly bool
}

// Equal reports whether two goals require the same.
func (g Goal) Equal(o Goal) bool {
	return g.Generation == o.Generation && slices.Equal(g.Leave, o.Leave)
}

// IsZero reports whether a goal requires nothing.
func (g Goal) IsZero() bool { return g.Generation == 0 && len(g.Leave) == 0 }

// Goal returns what the current rotation requires of consumers.
func (s *DomainState) Goal() (g Goal) {
	r := s.Rotation
	if r == nil {
		return g
	}
	switch r.Phase {
	case PhaseDistribute, PhaseRetire:
		g.Generation = r.Generation
	case PhaseIssue, PhaseReissue:
		g.Leave = s.Leaving()
	}
	if m := r.Migration; m != nil && r.HasSigned() {
		g.From = m.From
	}
	portion, _ := r.Portion()
	// In the phase issue the goal is only informational until the successor's share is 100%.
	g.PinnedOnly = r.Phase == PhaseIssue && portion.Share >= 100
	g.Shown = r.Phase == PhaseIssue && !g.PinnedOnly
	g.Live = r.Kind == KindRoot && !g.Shown
	g.Compromised = r.Reason == ReasonCompromised
	g.Urgent = g.Compromised && r.Phase != PhaseRetire
	g.Planned = !g.Compromised && r.Deadline.IsZero() && r.Phase != PhaseRetire
	g.Switching = g.Planned && r.Kind == KindRoot && r.Phase == PhaseDistribute && r.Reason != ReasonUndo
	return g
}

// Leaving returns the sorted IDs of the issuers that the current rotation replaces, or nil without a rotation. It
// omits a key that keeps signing under the new root; see KeepsIssuerKey.
func (s *DomainState) Leaving() []string {
	r := s.Rotation
	if r == nil {
		return nil
	}
	var all []string
	roots := s.LeavingRoots()
	for a := range s.OfKind(KindIssuer) {
		replaced := a.ID == r.FromIssuer || slices.Contains(roots, a.RootID())
		if replaced && !s.continues(a.ID) {
			all = append(all, a.ID)
		}
	}
	return collect.Distinct(all)
}

// LeavingRoots returns the IDs of the roots that the current rotation removes: its predecessor, and the tainted roots
// of any rotation that it preempted.
func (s *DomainState) LeavingRoots() []string {
	r := s.Rotation
	if r == nil || r.FromRoot == "" {
		return nil
	}
	ids := []string{r.FromRoot}
	for a := range s.OfKind(KindRoot) {
		if a.Tainted != nil && a.ID != r.FromRoot && a.ID != r.ToRoot {
			ids = append(ids, a.ID)
		}
	}
	return ids
}

// Hurried returns the IDs of the issuers whose certificates must be replaced before their renewal is due. In the phase
// issue, that applies only to the rotation's portion. After a cross-certificate was stopped or resumed, it also returns
// the IDs of the outdated chains.
func (s *DomainState) Hurried() []string {
	return append(s.hurriedIssuers(), s.outdatedChains(time.Now())...)
}

// hurriedIssuers returns the issuers whose certificates the rotation wants replaced at once. There are none while
// failures have paused it.
func (s *DomainState) hurriedIssuers() []string {
	switch r := s.Rotation; {
	case r == nil || r.PausedFor() != "":
		return nil
	case !r.Reason.Urgent() && !r.Back: // a rollback is always urgent
		return nil
	case r.Phase == PhaseReissue || r.Phase == PhaseIssue:
		return s.Leaving()
	// After a gate was overridden, certificates of the removed issuer may still be in use.
	case r.Phase == PhaseRetire && len(r.Overrides) > 0 && !s.continues(r.FromIssuer):
		return []string{r.FromIssuer}
	}
	return nil
}

// Get returns an authority by ID; nil if there is none. If its key has several certificates, that is the active one or
// else the newest. Use Predecessor and Successor for the issuers of a rotation.
func (s *DomainState) Get(kind AuthorityKind, id string) *Authority {
	return s.find(kind, id, "")
}
