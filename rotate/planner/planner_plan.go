package planner

import (
	"crypto/x509"
	"errors"
	"fmt"
	"slices"
	"time"

	"github.com/chancery-project/chancery/ca/document"
	"github.com/chancery-project/chancery/internal/clock"
	"github.com/chancery-project/chancery/internal/text"
	"github.com/chancery-project/chancery/rotate/phases"
)

// Plan describes what a rotation would do and how long each phase may take, without changing anything. It returns an
// error if the rotation is impossible.
func (pl *Planner) Plan(q Request) (Plan, error) {
	doc := pl.config.Authority.Document()
	now := time.Now()
	root, err := pl.NewRoots.knownRoot(q) // first, as in Start. It does not ask the parent, which would sign.
	if err != nil && (!errors.Is(err, errNotOffered) || pl.config.Parent == nil) {
		return Plan{}, err
	}
	p, err := pl.outliner.outline(doc, q, now)
	if err == nil && q.Migrate != nil {
		err = pl.Migrations.checkMigration(doc, q.Migrate)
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
	p.Breaks = slices.Concat(p.Breaks, pl.Migrations.breaks(q.Migrate), pl.Dependents.crossBreaks(q))
	pl.absent.limitPhases(p.Phases, doc, q, now)
	unknownUntil := clock.Later(pl.lifetimes.lostUntil(), phases.StragglersUntil(doc, pl.Gatherer.evidence(), now))
	extendPhase(p.Phases, document.PhaseDistribute, now, limited(unknownUntil, pl.absent.silenceLimit(doc, q, now)))
	p.Notes = append(p.Notes, pl.algorithms.keyTypeNotes(doc, q)...)
	p.Notes = append(p.Notes, pl.Readers.secretNotes(doc, q, now)...)
	p.Notes = append(p.Notes, restartNotes(pl.restarts.foresee(doc, q, now))...)
	pl.algorithms.addToPlan(&p, doc, q, now)
	for _, w := range pl.Prospects.Prospect(q).Later { // for callers that read only the notes
		// A Secret that delays several phases needs only one note.
		if w.Lasts == 0 && (w.Gate != phases.GateSecrets || !slices.Contains(p.Notes, w.Why)) {
			p.Notes = append(p.Notes, w.Why)
		}
	}
	p.Notes = append(pl.Notes.forPlan(doc, q, now), p.Notes...)
	return p, nil
}

// planNewRoot checks the root that a request names, and describes it. root is nil if it is generated or not known yet.
func (pl *Planner) planNewRoot(
	p *Plan, doc *document.Document, q Request, root *x509.Certificate, now time.Time,
) error {
	if err := pl.Hierarchy.CheckClusters(doc, root, q.Migrate, now); err != nil {
		return err
	}
	p.NewRoot = q.NewRoot.String()
	switch {
	case p.NewRoot == Generate:
		location := pl.config.Authority.Generator.KeyLocation()
		p.Notes = append(p.Notes, fmt.Sprintf("the new root gets a new key (%s)", location))
		return nil
	case root == nil:
		p.Notes = append(p.Notes, fmt.Sprintf(
			"the parent CA has not offered root %s to this server yet; the start asks it, and fails if it has "+
				"another root", p.NewRoot))
	default:
		p.Notes = append(p.Notes, fmt.Sprintf("the new root is %q (%s), and expires at %s",
			root.Subject, p.NewRoot, text.Time(root.NotAfter)))
	}
	p.Notes = append(p.Notes, pl.chains.notes(doc, root, now)...)
	p.Breaks = append(pl.chains.breaks(pl.NewRoots.knownPath(root)), pl.CRLGaps.GapBreaks(root)...)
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
