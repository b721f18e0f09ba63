package why

import (
	"cmp"
	"context"
	"fmt"
	"slices"
	"strings"

	"golang.org/x/sync/errgroup"

	"github.com/chancery-project/chancery/admin/client"
	"github.com/chancery-project/chancery/admin/status"
	"github.com/chancery-project/chancery/api/adminv1"
	"github.com/chancery-project/chancery/api/syncwire"
	"github.com/chancery-project/chancery/internal/collect"
)

// maxInScope limits the machines and pods that one command diagnoses.
const maxInScope = 500

// RunScope diagnoses the machines that the caller can see, and the pods that have a valid SVID. unknown describes what
// it could not check.
func RunScope(ctx context.Context, all *client.Replicas) (reports []Report, unknown []string, _ error) {
	svids, unknown, err := status.ListSVIDs(ctx, all)
	if err != nil {
		return nil, nil, err
	}
	machines, err := adminv1.NewMachinesClient(all.Reached[0].Conn).ListMachines(ctx, new(adminv1.ListMachinesRequest))
	if err != nil {
		return nil, nil, client.Explain(all.Address, err)
	}
	var holders []holder
	for _, m := range machines.GetMachines() {
		holders = append(holders, holder{name: m.GetName()})
	}
	for _, x := range svids {
		if x.GetPod() != "" {
			holders = append(holders, holder{cluster: x.GetCluster(), name: x.GetPod()})
		}
	}
	slices.SortFunc(holders, func(a, b holder) int { return cmp.Compare(a.cluster+" "+a.name, b.cluster+" "+b.name) })
	if holders = slices.Compact(holders); len(holders) > maxInScope {
		unknown = append(unknown, fmt.Sprintf("%d more machines and pods; ask `chancery why NAME` about each",
			len(holders)-maxInScope))
	}
	reports, err = diagnoseEach(ctx, holders, func(h holder) Report { return h.diagnose(ctx, all) })
	return reports, unknown, err
}

// diagnoseEach returns the reports on the first maxInScope holders, which it diagnoses in parallel.
func diagnoseEach(ctx context.Context, holders []holder, diagnose func(holder) Report) ([]Report, error) {
	reports := make([]Report, min(len(holders), maxInScope))
	var workers errgroup.Group
	workers.SetLimit(syncwire.MaxQueries) // all holders may share one agent, which limits its queries
	for i, h := range holders[:len(reports)] {
		workers.Go(func() error {
			reports[i] = diagnose(h)
			return ctx.Err()
		})
	}
	return reports, workers.Wait()
}

// diagnose diagnoses one of several holders at the replicas that were reached.
func (h holder) diagnose(ctx context.Context, all *client.Replicas) Report {
	conns := collect.Map(all.Reached, func(r *client.Replica) *client.Conn { return r.Conn })
	return h.diagnoseAt(ctx, all.Address, conns, all.Failure)
}

// diagnoseAt calls Run for the holder. It turns an error into an incomplete report, so that the other holders are still
// diagnosed.
func (h holder) diagnoseAt(ctx context.Context, address string, conns []*client.Conn, dialErr error) (report Report) {
	q, err := ParseSubject(h.name, h.cluster)
	if err == nil {
		report, err = Run(ctx, address, conns, dialErr, q)
	}
	if err != nil {
		failure := Check{Name: "holder", Status: Unknown, Text: plain(err.Error())}
		if lockedOut := strings.HasPrefix(failure.Text, "OUT_OF_SCOPE") && q.GetMachine() != ""; lockedOut {
			failure.Status = Problem
			failure.Fix = "ask an admin to remove the entries of others (docs/operate/admin.md#administration-by-teams)"
		}
		return Report{Subject: h.name, Verdict: Incomplete, Summary: h.name + ": " + failure.Text, Checks: []Check{failure}}
	}
	return report
}
