package distribute

import (
	"context"
	"time"

	"github.com/chancery-project/chancery/bundle/siblings"
	"github.com/chancery-project/chancery/ca/document"
	"github.com/chancery-project/chancery/internal/clock"
)

// Siblings connects this CA's siblings to the rotations. It implements authority.Siblings.
type Siblings struct {
	config   *Config
	set      *siblings.Set
	service  *siblings.Service
	source   *BundleSource
	sender   *sender
	delivery *delivery
	sidecars *sidecarCRLs
	held     heldCRLs
}

// Set returns the siblings' CRLs and reports.
func (s Siblings) Set() *siblings.Set { return s.set }

// Exchange makes this CA call its siblings with its own certificate, serve its report to them, and wait for them in
// rotations. rotation returns the report on this CA's rotation. Call it before Run.
func (s Siblings) Exchange(as siblings.Caller, rotation func() document.Report) {
	as.Pin = s.config.serverPin
	s.set.CallAs(as)
	s.config.Authority.Activator.WaitFor(s)
	s.config.Authority.Revoker.HoldWhile(s.held.marksHeld)
	s.service.Bundle = s.source.Bundle
	s.service.Report = func() siblings.Report {
		doc := s.config.Authority.Document()
		r := s.sender.selection().Complete(rotation(), doc.Live(), s.config.StatusRecords.All())
		r.Pin = s.config.serverPin()
		r.Idle = siblings.IdleRoots(doc.Of(s.config.Domain), s.config.Profile.MaxTTL(), time.Now())
		return r
	}
}

// CheckIssuer returns an error while a prepared issuer must not sign, because its CRL may not have reached this CA's
// sidecars, an absent agent, or a sibling's consumers.
func (s Siblings) CheckIssuer(next *document.Authority) error {
	if s.sidecars.loading() {
		return errSidecarsLoading
	}
	if s.delivery.agentLacksCRL() {
		return errAgentAbsent
	}
	return s.set.CheckIssuer(s.config.state(), next, time.Now())
}

// CheckRemoval returns an error if a sibling is known to need a root.
func (s Siblings) CheckRemoval(root string) error {
	return s.set.CheckRemoval(s.config.state(), root, time.Now())
}

// RotationNotes says what a rotation of the root needs from the siblings.
func (s Siblings) RotationNotes() []string { return s.set.RotationNotes(s.config.state(), time.Now()) }

// awaitReports gives siblings a moment to report the CRL of a prepared issuer, so that it need not wait for the
// authority's next attempt.
func (s Siblings) awaitReports(ctx context.Context) {
	ctx, cancel := context.WithDeadline(ctx, s.sender.newIssuerTime().Add(announceTime))
	defer cancel()
	next := s.config.Authority.Document().Prepared(s.config.Domain)
	using := s.config.Authority.Signing.InUse()
	if next == nil || using == nil || time.Until(using.NotAfter()) < 2*announceTime {
		return
	}
	for ctx.Err() == nil && s.set.CheckIssuer(s.config.state(), next, time.Now()) != nil {
		clock.Sleep(ctx, 100*time.Millisecond)
	}
}

// awaitFetch returns once siblings that send no report have had time to fetch the CRL of this CA's newest issuer.
func (s Siblings) awaitFetch(ctx context.Context) {
	wait := time.Until(s.sender.newIssuerTime().Add(siblings.Lead))
	if wait > 0 && len(s.set.Unreported(s.config.state(), time.Now())) > 0 {
		clock.Sleep(ctx, wait)
	}
}
