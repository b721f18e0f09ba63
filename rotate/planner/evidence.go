package planner

import (
	"fmt"
	"time"

	"github.com/chancery-project/chancery/ca/authority"
	"github.com/chancery-project/chancery/ca/document"
	"github.com/chancery-project/chancery/internal/collect"
	"github.com/chancery-project/chancery/rotate/phases"
	"github.com/chancery-project/chancery/trust/pki"
)

// This file gathers the evidence for the gates from the parts of the server, and checks steps against the sibling CAs.

// CurrentEvidence returns what the gates of a rotation decide on.
func (pl *Planner) CurrentEvidence(r *document.Rotation, now time.Time) phases.Evidence {
	e := pl.evidence()
	if r.Reason == document.ReasonFiles {
		e.Files = pl.rootsInFiles(r, now)
	}
	return e
}

// evidence returns the current evidence without Files, which the caller adds.
func (pl *Planner) evidence() phases.Evidence {
	c := pl.config
	e := phases.Evidence{
		StatusRecords: c.StatusRecords.All(), Floor: pl.floor(document.ReasonRequested).length, LeafTTL: c.LeafTTL,
		Webhooks: c.Webhooks, CannotSign: c.Authority.Signing.InUse() == nil,
		Breaks: pl.breaks, UndoFor: c.UndoFor, TokenTTL: c.TokenTTL, Polling: pl.pollingTime(),
		CRLGap: pl.successorGap, HasClusters: c.HasClusters,
	}
	if c.Parent != nil && c.Parent.Err() != nil {
		e.ParentError = fmt.Sprint(c.Parent.Err())
	}
	if r := c.Authority.Document().Rotating(c.Domain); r != nil {
		hasDeadline := !r.Deadline.IsZero()
		e.Floor = pl.floorOf(requestOf(r)).length
		if hasDeadline { // a stranded cluster has one too, without a compromise
			e.Floor = c.Floor
		}
		e.LoadingCRLs = c.Distributor != nil && c.Distributor.SidecarsLoading()
		if hasDeadline && c.Distributor != nil {
			e.ReissueTime = c.Distributor.ReissueTime()
		}
	}
	if c.Linkerd != nil {
		e.Holders = c.Linkerd.LinkerdHolders
	}
	if c.Siblings != nil {
		e.Siblings = c.Siblings.Gate
	}
	if c.Publisher != nil {
		e.Unpublished = c.Publisher.Unpublished()
	}
	return e
}

// rootsInFiles returns the IDs of the roots in the plugged-in files. It includes the old root unless that was removed
// as a valid last step, so that unreadable or unexpected files do not pass the gate.
func (pl *Planner) rootsInFiles(r *document.Rotation, now time.Time) (ids []string) {
	set, step, err := pl.config.Authority.Files.Swap(now)
	if set != nil {
		ids = collect.Map(set.Roots, pki.ID)
	}
	if err != nil || step.Kind != authority.SwapRemove {
		ids = append(ids, r.FromRoot)
	}
	return ids
}

// Siblings knows about the other CAs under the same roots. Its errors name them.
type Siblings interface {
	// Gate returns the gate siblings, and whether it waits for a sibling that answers and may finish within seconds.
	Gate(own *document.DomainState, now time.Time) (_ phases.Gate, responding bool)
	// CheckRemoval returns an error if they may have certificates under a root.
	CheckRemoval(own *document.DomainState, root string, now time.Time) error
	// CheckReturn returns an error if they no longer trust a root.
	CheckReturn(own *document.DomainState, root string, now time.Time) error
}

// ReportForSiblings returns this CA's evidence for the rotations of its siblings.
func (pl *Planner) ReportForSiblings() document.Report {
	return phases.ReportForSiblings(pl.config.Authority.Document(), pl.config.Domain, pl.evidence(), time.Now())
}

// CheckGoingBack refuses an abort or a rollback after siblings have moved on, relying on this CA's report.
func (pl *Planner) CheckGoingBack(d *document.Document, now time.Time) error {
	s := d.Of(pl.config.Domain)
	switch r := s.Rotation; {
	case pl.config.Siblings == nil || r == nil || r.Kind != document.KindRoot || r.Phase == document.PhaseRetire:
		return nil
	case !r.HasSigned():
		return pl.config.Siblings.CheckRemoval(s, r.ToRoot, now)
	default:
		return pl.config.Siblings.CheckReturn(s, r.FromRoot, now)
	}
}
