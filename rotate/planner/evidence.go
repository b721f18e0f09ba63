package planner

import (
	"fmt"
	"time"

	"github.com/chancery-project/chancery/ca/authority"
	"github.com/chancery-project/chancery/ca/document"
	"github.com/chancery-project/chancery/internal/collect"
	"github.com/chancery-project/chancery/rotate/phases"
)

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
	e := phases.Evidence{
		StatusRecords: pl.config.StatusRecords.All(), Floor: pl.floor(document.ReasonRequested).length, LeafTTL: pl.config.LeafTTL,
		Webhooks: pl.config.Webhooks, CannotSign: pl.config.Authority.InUse() == nil,
		Breaks: pl.breaks, UndoFor: pl.config.UndoFor, TokenTTL: pl.config.TokenTTL, Polling: pl.pollingTime(),
	}
	if p := pl.config.Parent; p != nil && p.Err() != nil {
		e.ParentError = fmt.Sprint(p.Err())
	}
	if r := pl.config.Authority.Document().Rotating(pl.config.Domain); r != nil {
		e.Floor = pl.floorOf(requestOf(r)).length
		if !r.Deadline.IsZero() { // also for a cluster that the others already reject
			e.Floor = pl.config.Floor
		}
		e.LoadingCRLs = pl.config.Distributor != nil && pl.config.Distributor.SidecarsLoading()
		if !r.Deadline.IsZero() && pl.config.Distributor != nil {
			e.ReissueTime = pl.config.Distributor.ReissueTime()
		}
	}
	if pl.config.Linkerd != nil {
		e.Holders = pl.config.Linkerd.LinkerdHolders
	}
	if pl.config.Siblings != nil {
		e.Siblings = pl.config.Siblings.Gate
	}
	if pl.config.Publisher != nil {
		e.Unpublished = pl.config.Publisher.Unpublished()
	}
	return e
}

// rootsInFiles returns the IDs of the roots in the plugged-in files. It includes the old root unless that was removed
// as a valid last step, so that unreadable or unexpected files do not pass the gate.
func (pl *Planner) rootsInFiles(r *document.Rotation, now time.Time) (ids []string) {
	set, step, err := pl.config.Authority.Swap(now)
	if set != nil {
		ids = collect.Map(set.Roots, authority.CertificateID)
	}
	if err != nil || step.Kind != authority.SwapRemove {
		ids = append(ids, r.FromRoot)
	}
	return ids
}
