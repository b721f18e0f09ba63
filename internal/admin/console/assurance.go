package console

import (
	"context"
	"slices"

	adminclient "github.com/chancery-project/chancery/internal/admin/client"
	"github.com/chancery-project/chancery/internal/api/inspectionv1"
)

// assurance counts the consumers by what shows that they use new roots.
type assurance struct {
	Proven, Acknowledged, Delivered int
	DeliveredTo                     []*inspectionv1.Laggard // the first of the last group
}

// Unlisted returns how many consumers DeliveredTo leaves out.
func (a *assurance) Unlisted() int { return a.Delivered - len(a.DeliveredTo) }

func askAssurance(ctx context.Context, f *fleet) *assurance {
	answers, err := gather(f, func(c *adminclient.Conn) (*inspectionv1.ListLaggingResponse, error) {
		return inspectionv1.NewInspectionClient(c).ListLagging(ctx, &inspectionv1.ListLaggingRequest{Assurance: true})
	})
	if err != nil {
		f.addGap("Some consumers could not be counted: " + err.Error())
	}
	a := new(assurance)
	listed := map[uint64]bool{}
	for _, x := range answers {
		a.Proven += int(x.GetAssurance().GetProven())
		a.Acknowledged += int(x.GetAssurance().GetAcknowledged())
		a.Delivered += int(x.GetOmitted())
		own := slices.DeleteFunc(x.GetLaggards(), func(l *inspectionv1.Laggard) bool { return listed[l.Consumer] })
		for _, l := range own { // a client without an agent may have called several replicas
			listed[l.Consumer] = true
		}
		a.Delivered += len(own)
		a.DeliveredTo = append(a.DeliveredTo, own...)
	}
	a.DeliveredTo = a.DeliveredTo[:min(len(a.DeliveredTo), pageSize)]
	return a
}
