package distribute

import (
	"fmt"
	"maps"
	"slices"
	"time"

	"github.com/chancery-project/chancery/api/chanceryv1"
	"github.com/chancery-project/chancery/api/syncwire"
	"github.com/chancery-project/chancery/ca/revocation"
	"github.com/chancery-project/chancery/health"
	"github.com/chancery-project/chancery/internal/text"
)

// confirmGrace is how long a replica may take to confirm a revocation before that is a finding.
const confirmGrace = 30 * time.Second

// Problems returns a finding for each replica that has not confirmed a revocation in time, and for each identity that
// is not revoked and has more certificates than the CRLs of some clients hold. It adds those about clients
// without an agent, and about siblings.
func (d Distributor) Problems() (out []*chanceryv1.GetStatusResponse_Problem) {
	now := time.Now()
	for _, l := range d.lagging() {
		if now.Sub(l.since.Time).Abs() >= confirmGrace {
			out = append(out, &chanceryv1.GetStatusResponse_Problem{
				Id: "revocation.unconfirmed", Subject: "replica " + l.replica,
				Text: fmt.Sprintf("has not confirmed the revocation of %s at %s, or any later one",
					l.since.Predicate.String(), text.Time(l.since.Time)),
			})
		}
	}
	large := d.hub.LargeHolders(now, revocation.MaxEntries)
	for _, id := range slices.Sorted(maps.Keys(large)) {
		if !d.manager.Set().Identity(id) {
			out = append(out, &chanceryv1.GetStatusResponse_Problem{
				Id: "identity.many-certificates", Subject: id,
				Text: fmt.Sprintf("has at least %d unexpired certificates from this server", large[id]),
			})
		}
	}
	return slices.Concat(out, d.revocationProblems(), d.siblingProblems(), d.fallbackProblems(), d.programProblems(),
		health.Bad("machine.copied", "some enrollments", "are used by two agents", d.hub.Copies()...),
		forgottenProblems(d.state(), now))
}

// programProblems checks that agents deliver, and that programs use their SVIDs and roots. A renewal that fails is
// already a finding of its agent.
func (d Distributor) programProblems() []*health.Result {
	var cases, disks, sockets, undelivered, unserved []string
	expired := false
	for _, f := range d.ledger.Failures() {
		switch f.Kind {
		case syncwire.FailedRenewal:
		case syncwire.FailedDisk:
			disks = append(disks, f.String())
		case syncwire.Undelivered:
			undelivered = append(undelivered, f.String())
		case syncwire.Unserved:
			if f.Process == syncwire.TheAgent {
				sockets = append(sockets, f.String())
			} else {
				unserved = append(unserved, f.String())
			}
		default:
			cases = append(cases, f.String())
			expired = expired || f.Kind == syncwire.Expired
		}
	}
	all := health.Bad("program.failing", "some programs", "fail to use their SVIDs or roots", cases...)
	if expired {
		all[0].Critical = true
	}
	lacking := health.Bad("agent.undelivered", syncwire.UndeliveredSubject, "do not get their SVIDs",
		slices.Concat(unserved, undelivered)...)
	if len(unserved) > 0 {
		lacking[0].Critical = true
	}
	unreachable := health.Bad("agent.undelivered", "some agents", "have lost their sockets", sockets...)
	if len(sockets) > 0 {
		unreachable[0].Critical = true
	}
	return slices.Concat(all, lacking, unreachable,
		health.Bad("agent.disk", "some agents", "cannot use their disks", disks...),
		health.Unknown("whether some programs have the newest roots", d.ledger.Untested()...))
}
