package planner

import (
	"crypto/x509"
	"errors"
	"fmt"
	"slices"
	"time"

	"github.com/chancery-project/chancery/ca/document"
	"github.com/chancery-project/chancery/ca/statusrecord"
	"github.com/chancery-project/chancery/internal/clock"
	"github.com/chancery-project/chancery/internal/text"
	"github.com/chancery-project/chancery/rotate/phases"
)

// Plan describes what a rotation would do.
type Plan struct {
	FromRoot, FromIssuer string   // IDs of the authorities that would be replaced
	Notes                []string // what an admin should know beforehand
	Phases               []PlannedPhase
	NewRoot              string   // Generate or a fingerprint; empty if the root stays
	Breaks               []string // what the new root is certain to break
}

// PlannedPhase is a phase of a Plan. Least and Most estimate its duration, and are zero if that is negligible.
type PlannedPhase struct {
	Phase       document.Phase
	Does        string
	WaitsFor    []string
	Least, Most time.Duration
}

// propagationEstimate is how long a new document takes to reach all servers and connected agents.
const propagationEstimate = 15 * time.Second

// maxSilence is the greatest age of a healthy replica's status record.
const maxSilence = 5 * statusrecord.HeartbeatInterval / 2

// Plan describes what a rotation would do and how long each phase may take, without changing anything. It returns an
// error if the rotation is impossible.
func (pl *Planner) Plan(q Request) (Plan, error) {
	doc := pl.config.Authority.Document()
	now := time.Now()
	root, err := pl.knownRoot(q) // first, as in Start. It does not ask the parent, which would sign.
	if err != nil && (!errors.Is(err, errNotOffered) || pl.config.Parent == nil) {
		return Plan{}, err
	}
	p, err := pl.outline(doc, q, now)
	if err == nil && q.Migrate != nil {
		err = pl.checkMigration(doc, q.Migrate)
	}
	if err == nil && q.Partial != nil {
		err = new(document.Rotation).SetPortion(*q.Partial)
	}
	if err == nil && q.replacesRoot() {
		err = pl.planNewRoot(&p, doc, q, root, now)
	}
	if err != nil {
		return Plan{}, err
	}
	p.Breaks = slices.Concat(p.Breaks, pl.migrationBreaks(q.Migrate), pl.crossBreaks(q))
	pl.limitPhases(p.Phases, doc, q, now)
	unknownUntil := clock.Later(pl.lostUntil(), phases.StragglersUntil(doc, pl.evidence(), now))
	extendPhase(p.Phases, document.PhaseDistribute, now, limited(unknownUntil, pl.silenceLimit(doc, q, now)))
	p.Notes = append(p.Notes, pl.keyTypeNotes(doc, q)...)
	pl.planAlgorithms(&p, doc, q, now)
	for _, w := range pl.Prospect(q).Later { // for callers that read only the notes
		if w.Lasts == 0 {
			p.Notes = append(p.Notes, w.Why)
		}
	}
	p.Notes = append(pl.planNotes(doc, q, now), p.Notes...)
	return p, nil
}

// planNewRoot checks the root that a request names, and describes it. root is nil if it is generated or not known yet.
func (pl *Planner) planNewRoot(p *Plan, doc *document.Document, q Request, root *x509.Certificate, now time.Time) error {
	if err := pl.CheckClusters(doc, root, q.Migrate, now); err != nil {
		return err
	}
	p.NewRoot = q.NewRoot.String()
	switch {
	case p.NewRoot == Generate:
		p.Notes = append(p.Notes, fmt.Sprintf("the new root gets a new key (%s)", pl.config.Authority.Generator.KeyLocation()))
		return nil
	case root == nil:
		p.Notes = append(p.Notes, fmt.Sprintf(
			"the parent CA has not offered root %s to this server yet; the start asks it, and fails if it has "+
				"another root", p.NewRoot))
	default:
		p.Notes = append(p.Notes, fmt.Sprintf("the new root is %q (%s), and expires at %s",
			root.Subject, p.NewRoot, text.Time(root.NotAfter)))
	}
	p.Notes = append(p.Notes, pl.chainNotes(doc, root, now)...)
	p.Breaks = append(pl.breaks(pl.knownPath(root)), pl.GapBreaks(root)...)
	if doc.Of(pl.config.Domain).Hierarchy().NeedsIntermediate(now) {
		p.Notes = append(p.Notes, "the new issuer also signs those of the downstream clusters, so it needs path length 1, "+
			"and their chains have one more CA certificate than this CA's")
	}
	// The first two phases are always prepare and distribute.
	p.Phases[0].Does = "adds the new root, whose key stays elsewhere"
	p.Phases[0].WaitsFor = nil
	p.Phases[1].WaitsFor = append(p.Phases[1].WaitsFor,
		"an issuer under the new root has come from the plugged-in files, the parent CA or an import")
	if root == nil || doc.Rotating(pl.config.Domain) != nil {
		return nil
	}
	return phases.Start(doc.Clone(), pl.config.Domain, phases.Request{
		Kind: document.KindRoot, Reason: document.ReasonRequested, Actor: "plan", ID: "plan", Root: root,
	}, now)
}

// outline returns a plan without notes. Notes inspect every agent, which is too expensive for a status that is polled
// every second.
func (pl *Planner) outline(doc *document.Document, q Request, now time.Time) (Plan, error) {
	c := pl.config
	if q.Kind != document.KindRoot && q.Kind != document.KindIssuer {
		return Plan{}, fmt.Errorf("the kind of rotation must be %q or %q, not %.40q",
			document.KindRoot, document.KindIssuer, q.Kind)
	}
	if err := pl.CheckSupported(q); err != nil {
		return Plan{}, err
	}
	issuer, err := doc.Active(c.Domain, document.KindIssuer)
	if err != nil {
		return Plan{}, err
	}
	root, err := doc.Active(c.Domain, document.KindRoot)
	if err != nil {
		return Plan{}, err
	}
	p := Plan{FromIssuer: issuer.ID}
	if q.replacesRoot() {
		p.FromRoot = root.ID
		p.Phases = pl.rootPhases(q.Reason, now)
		if q.Migrate != nil {
			p.Phases = pl.migrationPhases(p.Phases, doc.CurrentDomain(c.Domain), q.Migrate)
		} else if q.Partial != nil {
			p.Phases = partialPhases(p.Phases)
		}
	} else {
		p.Phases = pl.issuerPhases(q.Reason, now)
		if !root.HasKey() {
			p.Phases[0].Does = "asks the parent CA for a new issuer under the same root, with a new key"
			p.Phases[1].WaitsFor = append(p.Phases[1].WaitsFor, "the parent CA has signed the new issuer")
		}
	}
	for i := range p.Phases {
		if x := &p.Phases[i]; x.Phase == document.PhaseReissue && q.Reason.Urgent() {
			x.Least = time.Second
			x.Does = "agents are told to renew at once, at a pace that leaves room for new pods"
			if q.Reason == document.ReasonCompromised {
				x.Does += "; renewal with a certificate of a tainted issuer is refused, so they must present a token"
			}
		}
	}
	pl.planFileReaders(p.Phases, doc, q, now)
	if q.Migrate != nil {
		pl.planTokens(p.Phases, doc)
	}
	return p, nil
}

// longestLifetime estimates how long current and soon-to-be-issued certificates can block a gate. It uses what the
// replicas have announced, capped at what the profiles allow.
func (pl *Planner) longestLifetime(now time.Time) time.Duration {
	lifetime := pl.typicalLifetime()
	for _, n := range pl.config.StatusRecords.All() {
		lifetime = max(lifetime, n.Evidence.MaxNotAfter.Sub(now))
		for _, b := range n.Evidence.Behind {
			lifetime = max(lifetime, b.Until.Sub(now))
		}
	}
	return min(lifetime, max(pl.config.LeafTTL, pl.typicalLifetime())).Round(time.Second)
}

// typicalLifetime returns the default lifetime of an SVID.
func (pl *Planner) typicalLifetime() time.Duration {
	if pl.config.Profile != nil {
		return pl.config.Profile.DefaultTTL()
	}
	return pl.config.LeafTTL
}

// distributePhase plans the phase distribute. Issuer rotations wait for readers too, because published copies include
// CRLs.
func (pl *Planner) distributePhase(does, consumers string, reason document.Reason, longest time.Duration) PlannedPhase {
	floor := pl.floor(reason)
	p := PlannedPhase{
		Phase: document.PhaseDistribute, Does: does, WaitsFor: []string{"each server has the new document", consumers},
		Least: max(floor.length, 0), Most: max(longest, floor.length+propagationEstimate),
	}
	if floor.length > 0 {
		p.WaitsFor = append(p.WaitsFor, floor.explain(
			"readers that cannot acknowledge (federated peers, ConfigMaps) have had "+text.Duration(floor.length)))
	}
	return p
}

// rootPhases returns the planned phases of a rotation of the root.
func (pl *Planner) rootPhases(reason document.Reason, now time.Time) []PlannedPhase {
	longest := pl.longestLifetime(now)
	consumers := "each agent and its consumers have acknowledged the new bundle; other clients have renewed, or their " +
		"certificates have expired"
	distribute := pl.distributePhase("distributes a bundle with both roots; the old issuer keeps signing",
		consumers, reason, longest)
	reissue := PlannedPhase{
		Phase: document.PhaseReissue, Does: "certificates of the old root's issuers are replaced as they are renewed",
		WaitsFor: []string{"each consumer has acknowledged a certificate under the new root, or its old one has expired",
			"if a server is cut off, the certificates that it may have signed have expired"},
		Least: pl.typicalLifetime() / 2, Most: longest,
	}
	return []PlannedPhase{
		{Phase: document.PhasePrepare, Does: "creates a new root and an issuer under it, with new keys",
			WaitsFor: []string{"the key store"}},
		distribute,
		{Phase: document.PhaseActivate, Does: "the new issuer takes over signing",
			WaitsFor: []string{"each server signs with it"}, Most: propagationEstimate},
		reissue,
		{Phase: document.PhaseRetire, Does: "removes the old root from the bundle",
			WaitsFor: []string{"each server has the new document", consumers}, Most: longest},
	}
}

// issuerPhases returns the planned phases of a rotation of the issuer, which has no phase retire.
func (pl *Planner) issuerPhases(reason document.Reason, now time.Time) []PlannedPhase {
	longest := pl.longestLifetime(now)
	return []PlannedPhase{
		{Phase: document.PhasePrepare, Does: "creates a new issuer under the same root, with a new key",
			WaitsFor: []string{"the key store"}},
		pl.distributePhase("distributes the new issuer's CRL; the old issuer keeps signing",
			"each agent and its consumers have acknowledged it; other clients have renewed, or their certificates "+
				"have expired", reason, longest),
		{Phase: document.PhaseActivate, Does: "the new issuer takes over signing",
			WaitsFor: []string{"each server signs with it"}, Most: propagationEstimate},
		{Phase: document.PhaseReissue, Least: pl.typicalLifetime() / 2, Most: longest,
			Does: "certificates of the old issuer are replaced as they are renewed; its CRL is published until " +
				"they expire",
			WaitsFor: []string{
				"each consumer has acknowledged a certificate of the new issuer, or its old one has expired"}},
	}
}
