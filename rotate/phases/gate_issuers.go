package phases

import (
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/chancery-project/chancery/ca/document"
	"github.com/chancery-project/chancery/ca/statusrecord"
	"github.com/chancery-project/chancery/internal/clock"
	"github.com/chancery-project/chancery/internal/text"
	"github.com/chancery-project/chancery/trust"
)

// issuersGate decides GateIssuers, with which a parent waits for its downstream servers.
type issuersGate struct {
	key       trust.Domain
	doc       *document.Document
	state     *document.DomainState
	rotation  *document.Rotation
	now       time.Time
	newLeader bool
}

func newIssuersGate(in *phaseInput) *issuersGate {
	return &issuersGate{
		key: in.key, doc: in.doc, state: in.state, rotation: in.rotation, now: in.now,
		newLeader: in.evidence.NewLeader,
	}
}

// evaluate waits for the downstream servers. One that follows this CA reports its own gates, and counts until its last
// issuer expires, an admin forgets it, or the rotation leaves it behind as absent. One that does not follow sends no
// evidence: its workloads trust only the pinned old root, so the gate waits until its issuers under that root have
// expired.
func (ig *issuersGate) evaluate() Gate {
	g := Gate{Name: GateIssuers, Waiting: ig.unfitIntermediate()}
	unbounded := len(g.Waiting) > 0
	for _, root := range ig.state.Succession().LeavingRoots() {
		for _, x := range document.DownstreamUnder(ig.state.DownstreamIssuers, root, ig.now.Add(-clockSkew)) {
			if ig.rotation.Phase == document.PhaseDistribute || ig.rotation.Phase == document.PhaseReissue {
				g.Until = clock.Later(g.Until, x.Until.Add(clockSkew))
				g.Waiting = append(g.Waiting, fmt.Sprintf(
					"downstream server %s has an issuer under root %s, which it pins, and counts until %s", x.To,
					x.Root, text.Time(x.Until)))
			}
		}
	}
	needed := ig.neededRevision()
	revoking := len(ig.state.Downstream) > 0 && ig.state.Revoking(ig.now)
	for i := range ig.state.Downstream {
		x := &ig.state.Downstream[i]
		if !x.Counts(ig.now.Add(-clockSkew)) || ig.leavesCluster(x) {
			continue
		}
		// A new issuer under the same root needs only its CRL distributed.
		needsCRL := ig.rotation.Phase == document.PhaseDistribute && x.NeedsCRLs(revoking, ig.now)
		if ig.rotation.Kind != document.KindRoot && !needsCRL {
			continue
		}
		g.Want++
		lines, responding := ig.downstreamLacks(x, needed)
		if len(lines) == 0 {
			g.Have++
		}
		for _, line := range lines {
			g.Waiting = append(g.Waiting, fmt.Sprintf("cluster %s, %s", ig.state.Downstream.Name(x), line))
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
func (ig *issuersGate) neededRevision() uint64 {
	needed := ig.rotation.Version
	for i := range ig.state.Downstream {
		for _, crl := range ig.state.Downstream[i].CRLs {
			if ig.rotation.Phase == document.PhaseDistribute && crl.Root == ig.rotation.ToRoot {
				needed = max(needed, crl.Added)
			}
		}
	}
	return needed
}

// downstreamLacks returns why a downstream server has not completed the phase, and whether it is working on it. A
// report is evidence only once the server has applied the phase's revision, because a rollback repeats phases.
func (ig *issuersGate) downstreamLacks(x *document.DownstreamServer, needed uint64) (lines []string, responding bool) {
	if x.Report == nil || (x.Applied() < ig.rotation.Version && x.Contact.Before(ig.rotation.Since)) {
		last := "has never reported"
		if !x.Contact.IsZero() {
			last = "last reported at " + text.Time(x.Contact)
		}
		until := ClusterAwaitedUntil(x, AbsentUntil(ig.state, ig.now))
		return []string{fmt.Sprintf("its server: %s, and counts until %s; if it is gone for good, "+
			"run `chancery downstream forget %s`", last, text.Time(until), ig.state.Downstream.Name(x)),
		}, ig.now.Before(ig.rotation.Since.Add(reportTime))
	}
	if ig.rotation.Kind == document.KindRoot {
		lines = Outstanding(x.Report, ig.rotation.ToRoot, ig.state.Succession().LeavingRoots(), ig.rotation.Phase)
	}
	// A server that has yet to reach the phase is assumed to be working on it.
	p := x.Report.Progress
	switch {
	case len(lines) > 0:
		return lines, x.Applied() < ig.rotation.Version || p == nil || p.Phase != ig.rotation.Phase || p.Responding
	case x.Applied() < needed && len(x.Report.Lagging) > 0:
		return []string{fmt.Sprintf("replica %s: has not applied the newest roots and CRLs",
			strings.Join(x.Report.Lagging, ", "))}, true
	case x.Applied() < needed:
		return []string{"its server: has not confirmed the newest roots and CRLs; it last reported at " +
			text.Time(x.Contact)}, true
	case x.Report.LoadingCRLs && ig.rotation.Phase == document.PhaseDistribute:
		return []string{"Istio's sidecars or absent agents: may lack the CRL of a new issuer"}, false
	case x.Refused != "" && ig.rotation.Phase == document.PhaseDistribute && ig.rotation.Kind == document.KindRoot &&
		!slices.ContainsFunc(x.CRLs, func(c document.IssuerCRL) bool { return c.Root == ig.rotation.ToRoot }):
		return []string{"its server: has no CRL under the new root; " + x.Refused}, false
	}
	return nil, false
}

// leavesCluster reports whether the rotation has stopped waiting for a downstream server.
func (ig *issuersGate) leavesCluster(x *document.DownstreamServer) bool {
	return leavesAbsent(ig.rotation) && !ig.newLeader && isAbsentCluster(x, ig.now)
}

// unfitIntermediate says why the clusters would get no issuers under the new root, for the gate issuers.
func (ig *issuersGate) unfitIntermediate() []string {
	root := ig.state.Authorities.Get(document.KindRoot, ig.rotation.ToRoot)
	x := ig.state.Succession().Successor()
	distributes := ig.rotation.Kind == document.KindRoot && ig.rotation.Phase == document.PhaseDistribute
	if !distributes || root == nil || root.HasKey() || x == nil || !ig.state.Hierarchy().NeedsIntermediate(ig.now) {
		return nil
	}
	if err := ig.doc.CheckIntermediate(ig.key, x); err != nil {
		const why = "it cannot sign the clusters' issuers; "
		return []string{"the new intermediate: " + statusrecord.NeedsAction + why + err.Error()}
	}
	return nil
}
