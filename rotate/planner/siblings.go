package planner

import (
	"time"

	"github.com/chancery-project/chancery/ca/document"
	"github.com/chancery-project/chancery/rotate/phases"
)

// Siblings knows about the other CAs under the same roots. Its errors name them.
type Siblings interface {
	// Gate: see phases.Evidence.Siblings.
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
