package controller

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
func (m *Manager) ReportForSiblings() document.Report {
	return phases.ReportForSiblings(m.config.Authority.Document(), m.config.Domain, m.evidence(), time.Now())
}

// checkGoingBack refuses an abort or a rollback after siblings have moved on, relying on this CA's report.
func (m *Manager) checkGoingBack(d *document.Document, now time.Time) error {
	s := d.Of(m.config.Domain)
	switch r := s.Rotation; {
	case m.config.Siblings == nil || r == nil || r.Kind != document.KindRoot || r.Phase == document.PhaseRetire:
		return nil
	case !r.HasSigned():
		return m.config.Siblings.CheckRemoval(s, r.ToRoot, now)
	default:
		return m.config.Siblings.CheckReturn(s, r.FromRoot, now)
	}
}
