package status

import (
	"cmp"
	"fmt"
	"slices"
	"time"

	"github.com/chancery-project/chancery/ca/retention/usage"
	"github.com/chancery-project/chancery/health"
	"github.com/chancery-project/chancery/internal/text"
)

func (w summary) storage(s *usage.Status) {
	w.row("log retention", "%s", s.RetentionText())
	for _, d := range s.Disks {
		trend := "growth not measured yet"
		if span := time.Duration(d.ObservedSeconds) * time.Second; d.DaysLeft != nil {
			trend = fmt.Sprintf("%.0f d left at the growth rate of the last %s", *d.DaysLeft, health.Span(span))
		} else if span >= time.Minute {
			trend = "no growth in the last " + health.Span(span)
		}
		w.row("disk", "%s, %s free, %s", d.Path, text.Bytes(d.FreeBytes), trend)
	}
}

// capacity shows the fullest limit. The JSON output has all.
func (w summary) capacity(limits []health.Capacity) {
	if len(limits) == 0 {
		return
	}
	share := func(c health.Capacity) float64 { return float64(c.Used) / float64(c.Limit) }
	c := slices.MaxFunc(limits, func(a, b health.Capacity) int { return cmp.Compare(share(a), share(b)) })
	w.row("fullest limit", "%s, %s", c.Name, c)
}
