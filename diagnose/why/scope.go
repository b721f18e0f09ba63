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
)

// maxInScope limits the machines and pods that one command diagnoses.
const maxInScope = 500

// RunScope diagnoses the machines that the caller can see, and the pods that have a valid SVID. unknown describes what
// it could not check.
func RunScope(
	ctx context.Context, all *client.Replicas, extensions []Extension,
) (reports []Report, unknown []string, _ error) {
	svids, unknown, err := status.ListSVIDs(ctx, all)
	if err != nil {
		return nil, nil, err
	}
	machines, err := adminv1.NewMachinesClient(all.Reached[0].Conn).ListMachines(ctx, new(adminv1.ListMachinesRequest))
	if err != nil {
		return nil, nil, client.Explain(all.Address, err)
	}
	var subjects []podOrMachine
	for _, m := range machines.GetMachines() {
		subjects = append(subjects, podOrMachine{name: m.GetName()})
	}
	for _, x := range svids {
		if x.GetPod() != "" {
			subjects = append(subjects, podOrMachine{cluster: x.GetCluster(), name: x.GetPod()})
		}
	}
	slices.SortFunc(subjects, func(a, b podOrMachine) int {
		return cmp.Compare(a.cluster+" "+a.name,
			b.cluster+" "+b.name)
	})
	if subjects = slices.Compact(subjects); len(subjects) > maxInScope {
		unknown = append(unknown, fmt.Sprintf("%d more machines and pods; ask `chancery why NAME` about each",
			len(subjects)-maxInScope))
	}
	reports, err = (&Inspector{all, extensions}).runEach(ctx, subjects)
	return reports, unknown, err
}

// podOrMachine names one of several subjects that a command diagnoses.
type podOrMachine struct {
	cluster string
	name    string // NAMESPACE/POD, or a machine's name
}

// runEach returns the reports on the first maxInScope subjects, which it diagnoses in parallel.
func (s *Inspector) runEach(ctx context.Context, subjects []podOrMachine) ([]Report, error) {
	reports := make([]Report, min(len(subjects), maxInScope))
	var workers errgroup.Group
	workers.SetLimit(syncwire.MaxQueries) // all subjects may share one agent, which limits its queries
	for i, subject := range subjects[:len(reports)] {
		workers.Go(func() error {
			reports[i] = s.runOneOfMany(ctx, subject)
			return ctx.Err()
		})
	}
	return reports, workers.Wait()
}

// runOneOfMany calls Run. It turns an error into an incomplete report, so that the other subjects are still diagnosed.
func (s *Inspector) runOneOfMany(ctx context.Context, subject podOrMachine) (report Report) {
	q, err := ParseSubject(subject.name, subject.cluster)
	if err == nil {
		report, err = s.Run(ctx, q)
	}
	if err == nil {
		return report
	}
	failure := Check{Name: "holder", Status: Unknown, Text: plain(err.Error())}
	if lockedOut := strings.HasPrefix(failure.Text, "OUT_OF_SCOPE") && q.GetMachine() != ""; lockedOut {
		failure.Status = Problem
		failure.Fix = "ask an admin to remove the entries of others (docs/operate/admin.md#administration-by-teams)"
	}
	return Report{
		Subject: subject.name, Verdict: Incomplete, Summary: subject.name + ": " + failure.Text,
		Checks: []Check{failure},
	}
}
