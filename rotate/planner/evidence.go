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

// Gatherer collects the evidence for the gates from the parts of the server.
type Gatherer struct {
	config  *Config
	readers *Readers
	chains  *chainCheck
	crlGaps *CRLGaps
}

// CurrentEvidence returns what the gates of a rotation decide on.
func (ga *Gatherer) CurrentEvidence(r *document.Rotation, now time.Time) phases.Evidence {
	e := ga.evidence()
	if r.Reason == document.ReasonFiles {
		e.Files = ga.rootsInFiles(r, now)
	}
	return e
}

// evidence returns the current evidence without Files, which the caller adds.
func (ga *Gatherer) evidence() phases.Evidence {
	c := ga.config
	e := phases.Evidence{
		StatusRecords: c.StatusRecords.All(), Floor: ga.readers.floor(document.ReasonRequested).length, LeafTTL: c.LeafTTL,
		Webhooks: c.Webhooks, CannotSign: c.Authority.Signing.InUse() == nil,
		Breaks: ga.chains.breaks, UndoFor: c.UndoFor, TokenTTL: c.TokenTTL, Polling: ga.readers.pollingTime(),
		CRLGap: ga.crlGaps.successorGap, HasClusters: c.HasClusters,
	}
	if c.Parent != nil && c.Parent.Err() != nil {
		e.ParentError = fmt.Sprint(c.Parent.Err())
	}
	if r := c.Authority.Document().Rotating(c.Domain); r != nil {
		hasDeadline := !r.Deadline.IsZero()
		e.Floor = ga.readers.floorOf(requestOf(r)).length
		if hasDeadline { // a stranded cluster has one too, without a compromise
			e.Floor = c.Floor
		}
		e.LoadingCRLs = c.Distributor != nil && c.Distributor.SidecarsLoading()
		if hasDeadline && c.Distributor != nil {
			e.ReissueTime = c.Distributor.ReissueTime()
		}
	}
	if c.Linkerd != nil {
		e.LinkerdTrust = c.Linkerd.LinkerdHolders
	}
	if c.Secrets != nil {
		e.Secrets = c.Secrets
	}
	if c.Restarts != nil {
		e.Restarts = c.Restarts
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
func (ga *Gatherer) rootsInFiles(r *document.Rotation, now time.Time) (ids []string) {
	set, step, err := ga.config.Authority.Files.Swap(now)
	if set != nil {
		ids = collect.Map(set.Roots, pki.ID)
	}
	if err != nil || step.Kind != authority.SwapRemove {
		ids = append(ids, r.FromRoot)
	}
	return ids
}

// ReportForSiblings returns this CA's evidence for the rotations of its siblings.
func (ga *Gatherer) ReportForSiblings() document.Report {
	return phases.ReportForSiblings(ga.config.Authority.Document(), ga.config.Domain, ga.evidence(), time.Now())
}
