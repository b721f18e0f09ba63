package rotate

import (
	"context"
	"strings"

	"github.com/chancery-project/chancery/internal/api/inspectionv1"
)

// maxDelivered is how many consumers the text names of those that are merely delivered to.
const maxDelivered = 10

// assuranceJSON counts the consumers by what shows that they use new roots.
type assuranceJSON struct {
	Proven       uint64        `json:"proven"`
	Acknowledged uint64        `json:"acknowledged"`
	Delivered    uint64        `json:"delivered"`
	DeliveredTo  []laggardJSON `json:"deliveredTo"`      // some of the last group
	Errors       []string      `json:"errors,omitempty"` // why the counts are incomplete
}

// askAssurance asks each replica that the address reaches.
func (c *Asker) askAssurance(ctx context.Context) *assuranceJSON {
	var answers []*inspectionv1.ListLaggingResponse
	address, err := c.server.Path(ctx)
	if err == nil {
		answers, err = askLagging(ctx, address, &inspectionv1.ListLaggingRequest{Assurance: true})
	}
	listed := mergeLagging(answers, 0)
	a := &assuranceJSON{Delivered: uint64(len(listed.Consumers)) + listed.Unlisted, DeliveredTo: listed.Consumers}
	for _, x := range answers {
		a.Proven += x.GetAssurance().GetProven()
		a.Acknowledged += x.GetAssurance().GetAcknowledged()
	}
	if err != nil {
		a.Errors = strings.Split(err.Error(), "\n")
	} else if !allAnswered(answers) {
		a.Errors = []string{"the command did not reach every replica"}
	}
	return a
}

// lines prints the counts, and names the last group. a may be nil.
func (a *assuranceJSON) lines() (l lines) {
	if a == nil {
		return nil
	}
	l.add("Consumers: %d proven by a probe, %d acknowledged, %d merely delivered to.",
		a.Proven, a.Acknowledged, a.Delivered)
	shown := a.DeliveredTo[:min(len(a.DeliveredTo), maxDelivered)]
	for _, x := range shown {
		l.add("    - %s", x)
	}
	if more := a.Delivered - uint64(len(shown)); more > 0 {
		l.add("    - and %d more; `-o json` lists up to 1,000 from each replica", more)
	}
	if a.Delivered > 0 {
		l.add("    One of these that does not load new roots will reject its peers; see docs/reference/programs.md.")
	}
	for _, err := range a.Errors {
		l.add("    These counts may be too low: %s", err)
	}
	return l
}
