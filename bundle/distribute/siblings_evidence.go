package distribute

import (
	"context"
	"maps"
	"slices"
	"time"

	"github.com/chancery-project/chancery/bundle/siblings"
	"github.com/chancery-project/chancery/ca/document"
	"github.com/chancery-project/chancery/health"
	"github.com/chancery-project/chancery/internal/clock"
	"github.com/chancery-project/chancery/internal/task"
)

// Siblings connects a Distributor's siblings to the rotations. It implements authority.Siblings.
type Siblings struct{ d *Distributor }

// Siblings returns the siblings of a Distributor.
func (d *Distributor) Siblings() Siblings { return Siblings{d} }

// Set returns the siblings' CRLs and reports.
func (s Siblings) Set() *siblings.Set { return s.d.siblings }

// Exchange makes this CA call its siblings with its own certificate, serve its report to them, and wait for them in
// rotations. rotation returns the report on this CA's rotation. Call it before Run.
func (s Siblings) Exchange(as siblings.Caller, rotation func() document.Report) {
	d := s.d
	as.Pin = d.ServerPin
	d.siblings.CallAs(as)
	d.config.Authority.Activator.WaitFor(s)
	d.config.Authority.Revoker.HoldWhile(d.marksHeld)
	d.service.Bundle = d.source.Bundle
	d.service.Report = func() siblings.Report {
		doc := d.config.Authority.Document()
		r := d.selection().Complete(rotation(), doc.Live(), d.config.StatusRecords.All())
		r.Pin = d.ServerPin()
		r.Idle = siblings.IdleRoots(doc.Of(d.config.Domain), d.config.Profile.MaxTTL(), time.Now())
		return r
	}
}

// recordSiblingCRLs keeps in the status record which siblings' CRLs this replica's agents have. As for the CRL of an
// own issuer, agents get announceTime to acknowledge them, and Istio's sidecars the time that kubelets need.
func (d *Distributor) recordSiblingCRLs(ctx context.Context) error {
	recorded := ""
	return task.Loop{Every: time.Second}.Run(ctx, task.Do(func() {
		d.sent.mu.Lock() // waits for a selection that is being sent
		next := d.selection().Evidence()
		d.sent.mu.Unlock()
		if next == recorded || d.SidecarsLoading() {
			return
		}
		wait, cancel := context.WithTimeout(ctx, announceTime)
		defer cancel()
		d.hub.Wait(wait)
		// While an agent lacks a CRL, nothing is recorded, so the sibling keeps waiting. While a new root is
		// distributed, the rotation's own gates wait for that agent instead.
		if ctx.Err() != nil || (d.recordDelivery() && !distributesRoot(d.state())) {
			return
		}
		d.delivery.mu.Lock()
		d.delivery.siblings = next
		recorded = next
		d.delivery.mu.Unlock()
		d.recordDelivery()
	}))
}

// CheckIssuer returns an error while a prepared issuer must not sign, because its CRL may not have reached this CA's
// sidecars, an absent agent, or a sibling's consumers.
func (s Siblings) CheckIssuer(next *document.Authority) error {
	if s.d.SidecarsLoading() {
		return errSidecarsLoading
	}
	if s.d.agentLacksCRL() {
		return errAgentAbsent
	}
	return s.Set().CheckIssuer(s.d.state(), next, time.Now())
}

// CheckRemoval returns an error if a sibling is known to need a root.
func (s Siblings) CheckRemoval(root string) error {
	return s.Set().CheckRemoval(s.d.state(), root, time.Now())
}

// RotationNotes says what a rotation of the root needs from the siblings.
func (s Siblings) RotationNotes() []string { return s.Set().RotationNotes(s.d.state(), time.Now()) }

// awaitSiblingReports gives siblings a moment to report the CRL of a prepared issuer, so that it need not wait for the
// authority's next attempt.
func (d *Distributor) awaitSiblingReports(ctx context.Context) {
	d.sent.mu.Lock()
	deadline := d.sent.newIssuer.Add(announceTime)
	d.sent.mu.Unlock()
	ctx, cancel := context.WithDeadline(ctx, deadline)
	defer cancel()
	next := d.config.Authority.Document().Prepared(d.config.Domain)
	using := d.config.Authority.Signing.InUse()
	if next == nil || using == nil || time.Until(using.NotAfter()) < 2*announceTime {
		return
	}
	for ctx.Err() == nil && d.siblings.CheckIssuer(d.state(), next, time.Now()) != nil {
		clock.Sleep(ctx, 100*time.Millisecond)
	}
}

// siblingProblems returns the findings about siblings.
func (d *Distributor) siblingProblems() (out []health.Finding) {
	addProblem := func(id string, severity health.Severity, subject, text string) {
		out = append(out, health.Found(id, severity, subject, "%s", text))
	}
	addProblems := func(id string, severity health.Severity, prefix string, byName map[string]string) {
		for _, name := range slices.Sorted(maps.Keys(byName)) {
			addProblem(id, severity, "sibling "+name, prefix+byName[name])
		}
	}
	doc := d.config.Authority.Document()
	now := time.Now()
	s := d.selection()
	for _, l := range s.Lost {
		if len(s.CRLs) > 0 && !l.Expired {
			addProblem("sibling.rejected", health.Critical, "sibling "+l.Name, "has no usable CRLs: "+l.Why)
		} else {
			addProblem("sibling.lost", health.Warning, "sibling "+l.Name, "has no usable CRLs: "+l.Why)
		}
	}
	out = append(out, health.List("crl.file", health.CriticalIf(s.FileUnenforced()), "ca-crl.pem",
		"is not fully in effect", s.FileProblems()...)...)
	out = append(out, health.List("crl.held", health.Critical, "revocation", "is incomplete", d.heldBack())...)
	own := doc.Of(d.config.Domain)
	addProblems("sibling.no-report", health.Warning, "is not waited for on evidence: ", d.siblings.Unreported(own, now))
	if issuer, err := doc.Active(d.config.Domain, document.KindIssuer); err == nil {
		addProblems("sibling.other-root", health.Critical, "", d.siblings.Mismatches(own, issuer.RootID(), now))
	}
	if next := doc.Prepared(d.config.Domain); next != nil && now.Sub(next.Created) >= health.Grace("sibling.awaited") {
		if err := d.siblings.CheckIssuer(own, next, now); err != nil {
			addProblem("sibling.awaited", health.Warning, "issuer "+next.ID, "is prepared, and waits for "+err.Error())
		}
	}
	return out
}
