package certmanager

import (
	"cmp"
	"time"
	_ "time/tzdata" // the server's image has no zone files

	"github.com/robfig/cron/v3"
)

// NextRenewal returns the earliest time, from now on, at which the Certificate's owner allows a renewal. ok is false if
// renewals are disabled, or no window opens again.
func (c *Certificate) NextRenewal(now time.Time) (at time.Time, ok bool) {
	if c.RenewalDisabled {
		return time.Time{}, false
	}
	if len(c.Windows) == 0 {
		return now, true
	}
	for _, w := range c.Windows {
		if next := w.next(now); !next.IsZero() && (at.IsZero() || next.Before(at)) {
			at = next
		}
	}
	return at, !at.IsZero()
}

// next returns now if the window is open, and otherwise when it opens. That is zero for a window that is invalid or
// never opens.
func (w Window) next(now time.Time) time.Time {
	// With this prefix, the parser takes no time zone from the tenant's expression, and finds the space that it needs.
	schedule, err := cron.ParseStandard("CRON_TZ=" + cmp.Or(w.Timezone, "UTC") + " " + w.Cron)
	if err != nil || w.Duration <= 0 {
		return time.Time{}
	}
	opens := schedule.Next(now.Add(-w.Duration))
	if !opens.IsZero() && opens.Before(now) {
		return now
	}
	return opens
}
