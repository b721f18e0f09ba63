package console

import (
	"context"
	"slices"

	"github.com/chancery-project/chancery/admin/client"
	"github.com/chancery-project/chancery/api/adminv1"
)

// assurance counts the consumers by the strength of the evidence that they use new roots, from the strongest to the
// weakest.
type assurance struct {
	Proven, Acknowledged, Delivered int
	DeliveredTo                     []*adminv1.Laggard // the first consumers of those counted in Delivered
}

// Unlisted returns how many consumers DeliveredTo leaves out.
func (a *assurance) Unlisted() int { return a.Delivered - len(a.DeliveredTo) }

// fetchAssurance adds up the counts of all replicas. If a replica does not answer, the page gets a note.
func fetchAssurance(ctx context.Context, visit *Visit) *assurance {
	answers, err := Ask(ctx, visit, func(c *client.Conn) (*adminv1.ListLaggingResponse, error) {
		return adminv1.NewInspectionClient(c).ListLagging(ctx, &adminv1.ListLaggingRequest{Assurance: true})
	})
	if err != nil {
		visit.AddGap("Some consumers could not be counted: " + err.Error())
	}
	a := new(assurance)
	listed := map[uint64]bool{}
	for _, x := range answers {
		a.Proven += int(x.GetAssurance().GetProven())
		a.Acknowledged += int(x.GetAssurance().GetAcknowledged())
		a.Delivered += int(x.GetOmitted())
		own := slices.DeleteFunc(x.GetLaggards(), func(l *adminv1.Laggard) bool { return listed[l.Consumer] })
		for _, l := range own { // a client without an agent may have called several replicas
			listed[l.Consumer] = true
		}
		a.Delivered += len(own)
		a.DeliveredTo = append(a.DeliveredTo, own...)
	}
	a.DeliveredTo = a.DeliveredTo[:min(len(a.DeliveredTo), PageSize)]
	return a
}
