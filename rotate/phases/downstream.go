package phases

import (
	"fmt"
	"maps"
	"slices"
	"strings"
	"time"

	"github.com/chancery-project/chancery/ca/document"
	"github.com/chancery-project/chancery/internal/clock"
	"github.com/chancery-project/chancery/internal/text"
	"github.com/chancery-project/chancery/trust"
)

// This file has the parent's side of a hierarchy: the state that downstream servers follow, and the gate that waits
// for them. follow.go has the side of the downstream servers.

// reportTime is how long a connected downstream server needs to report on a new phase.
const reportTime = 10 * time.Second

// ParentOf returns the roots and the rotation that downstream servers follow. The caller adds the CRLs.
func ParentOf(d *document.Document, td trust.Domain) (*document.Parent, error) {
	active, err := d.Active(td, document.KindRoot)
	if err != nil {
		return nil, err
	}
	s := d.Of(td)
	p := &document.Parent{Version: d.Version, Revision: s.Revision(), Active: active.ID, Former: s.Former}
	p.Readmitted = readmitted(s)
	p.CrossSigned = slices.Clone(s.CrossRecords().All())
	for a := range s.Authorities.OfKind(document.KindRoot) {
		cert, err := a.X509()
		if err != nil {
			return nil, err
		}
		signer, expiry := listedSigner(d, td, a)
		p.Roots = append(p.Roots, document.ParentRoot{
			ID: a.ID, Certificate: cert.Raw, Domain: a.DomainOf(d.CurrentDomain(td)).String(), SVIDKeyType: a.SVIDKeyType,
			Signer: signer, SignerExpiry: expiry,
		})
	}
	for _, key := range slices.Sorted(maps.Keys(s.Taints().Ever())) {
		if id, is := strings.CutPrefix(key, string(document.KindRoot)); is {
			p.Tainted = append(p.Tainted, id)
		}
	}
	// Every declaration of a compromise adds to the list, even one that found no new root to taint.
	for _, r := range s.Past {
		if r.Outcome == document.OutcomePreempted && r.Reason == document.ReasonCompromised && r.ToRoot == "" {
			p.Tainted = append(p.Tainted, "successor of rotation "+r.ID)
		}
	}
	if r := s.Rotation; r != nil && r.Kind == document.KindRoot && r.ToRoot != "" {
		p.Rotation = &document.ParentRotation{
			ID: r.ID, Reason: r.Reason, Phase: r.Phase, FromRoot: r.FromRoot, ToRoot: r.ToRoot, Deadline: r.Deadline,
			Forced: slices.ContainsFunc(r.Overrides, func(o document.Override) bool {
				return o.Gate == document.OverrideAll
			}),
		}
		goesBack := r.Reason == document.ReasonUndo || (r.Back && !r.Reason.Urgent())
		if goesBack { // a cluster that has to start its own way back would not hurry otherwise
			p.Rotation.Reason = document.ReasonNow
		}
		if portion, has := r.Portion(); has {
			p.Rotation.Portion = &portion
		}
	}
	return p, nil
}

// issuers waits for the downstream servers. One that follows this CA reports its own gates, and counts until its last
// issuer expires, an admin forgets it, or the rotation leaves it behind as absent. One that does not follow sends no
// evidence: its workloads trust only the pinned old root, so the gate waits until its issuers under that root have
// expired.
func (v *view) issuers() Gate {
	g := Gate{Name: GateIssuers, Waiting: v.unfitIntermediate()}
	unbounded := len(g.Waiting) > 0
	for _, root := range v.s.Succession().LeavingRoots() {
		for _, x := range document.DownstreamUnder(v.s.DownstreamIssuers, root, v.now.Add(-clockSkew)) {
			if v.r.Phase == document.PhaseDistribute || v.r.Phase == document.PhaseReissue {
				g.Until = clock.Later(g.Until, x.Until.Add(clockSkew))
				g.Waiting = append(g.Waiting, fmt.Sprintf(
					"downstream server %s has an issuer under root %s, which it pins, and counts until %s", x.To,
					x.Root, text.Time(x.Until)))
			}
		}
	}
	needed := v.neededRevision()
	revoking := len(v.s.Downstream) > 0 && v.s.Revoking(v.now)
	for i := range v.s.Downstream {
		x := &v.s.Downstream[i]
		if !x.Counts(v.now.Add(-clockSkew)) || v.leavesCluster(x) {
			continue
		}
		// A new issuer under the same root needs only its CRL distributed.
		needsCRL := v.r.Phase == document.PhaseDistribute && x.NeedsCRLs(revoking, v.now)
		if v.r.Kind != document.KindRoot && !needsCRL {
			continue
		}
		g.Want++
		lines, responding := v.downstreamLacks(x, needed)
		if len(lines) == 0 {
			g.Have++
		}
		for _, line := range lines {
			g.Waiting = append(g.Waiting, fmt.Sprintf("cluster %s, %s", v.s.Downstream.Name(x), line))
		}
		g.responding = g.responding || responding
		unbounded = unbounded || len(lines) > 0
	}
	if unbounded { // a cluster that renews its issuer has no latest time
		g.Until = time.Time{}
	}
	g.Passed = len(g.Waiting) == 0
	if g.Passed && g.Want == 0 {
		return Gate{}
	}
	return g
}

// neededRevision returns the revision that every downstream server must have applied: the one that began the phase or,
// in distribute, a later one that added the CRL of an issuer under the new root.
func (v *view) neededRevision() uint64 {
	needed := v.r.Version
	for i := range v.s.Downstream {
		for _, crl := range v.s.Downstream[i].CRLs {
			if v.r.Phase == document.PhaseDistribute && crl.Root == v.r.ToRoot {
				needed = max(needed, crl.Added)
			}
		}
	}
	return needed
}

// downstreamLacks returns why a downstream server has not completed the phase, and whether it is working on it. A
// report is evidence only once the server has applied the phase's revision, because a rollback repeats phases.
func (v *view) downstreamLacks(x *document.DownstreamServer, needed uint64) (lines []string, responding bool) {
	if x.Report == nil || (x.Applied() < v.r.Version && x.Contact.Before(v.r.Since)) {
		last := "has never reported"
		if !x.Contact.IsZero() {
			last = "last reported at " + text.Time(x.Contact)
		}
		until := ClusterAwaitedUntil(x, AbsentUntil(v.s, v.now))
		return []string{fmt.Sprintf("its server: %s, and counts until %s; if it is gone for good, "+
			"run `chancery downstream forget %s`", last, text.Time(until), v.s.Downstream.Name(x)),
		}, v.now.Before(v.r.Since.Add(reportTime))
	}
	if v.r.Kind == document.KindRoot {
		lines = Outstanding(x.Report, v.r.ToRoot, v.s.Succession().LeavingRoots(), v.r.Phase)
	}
	// A server that has yet to reach the phase is assumed to be working on it.
	p := x.Report.Progress
	switch {
	case len(lines) > 0:
		return lines, x.Applied() < v.r.Version || p == nil || p.Phase != v.r.Phase || p.Responding
	case x.Applied() < needed && len(x.Report.Lagging) > 0:
		return []string{fmt.Sprintf("replica %s: has not applied the newest roots and CRLs",
			strings.Join(x.Report.Lagging, ", "))}, true
	case x.Applied() < needed:
		return []string{"its server: has not confirmed the newest roots and CRLs; it last reported at " +
			text.Time(x.Contact)}, true
	case x.Report.LoadingCRLs && v.r.Phase == document.PhaseDistribute:
		return []string{"Istio's sidecars or absent agents: may lack the CRL of a new issuer"}, false
	case x.Refused != "" && v.r.Phase == document.PhaseDistribute && v.r.Kind == document.KindRoot &&
		!slices.ContainsFunc(x.CRLs, func(c document.IssuerCRL) bool { return c.Root == v.r.ToRoot }):
		return []string{"its server: has no CRL under the new root; " + x.Refused}, false
	}
	return nil, false
}
