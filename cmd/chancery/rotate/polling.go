package rotate

import (
	"context"

	"github.com/chancery-project/chancery/api/adminv1"
	"github.com/chancery-project/chancery/api/chanceryv1"
	"github.com/chancery-project/chancery/ca/document"
)

// filesAtRisk lists the files that a rotation would wait for if it were not urgent. It returns nil if there are none.
func (c *Caller) filesAtRisk(ctx context.Context, reason string, p *chanceryv1.RotationProspect) *laggingJSON {
	if !document.Reason(reason).Urgent() || p.GetPolling() == nil {
		return nil
	}
	return c.list(ctx, &adminv1.ListLaggingRequest{Files: true}).json(0)
}

// filesAtRiskLines names some of those files. all may be nil.
func filesAtRiskLines(all *laggingJSON, most int) (l lines) {
	if all == nil {
		return nil
	}
	l.add("Files at risk: this pace does not wait for programs that poll their files, so these may fail until they do:")
	shown := all.Consumers[:min(len(all.Consumers), most)]
	for _, x := range shown {
		l.add("    - %s", x.who)
	}
	if more := uint64(len(all.Consumers)-len(shown)) + all.Unlisted; more > 0 {
		l.add("    - and %d more; `-o json` lists up to 1,000 from each replica", more)
	}
	if len(all.Errors) > 0 || len(shown) == 0 {
		l.add("    - others, whose replica or agent has not named them")
	}
	return l
}
