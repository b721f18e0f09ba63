package status

import (
	"time"

	"github.com/chancery-project/chancery/health"
)

// WholeHour is the Period of replicas that have all run for an hour.
const WholeHour = "in the last hour"

// Period names the time that the replicas' hourly counts cover. A restart resets them.
func Period(states ...*health.State) string {
	shortest := time.Hour
	for _, s := range states {
		if s.Started != nil {
			shortest = min(shortest, max(0, s.Time.Sub(*s.Started)))
		}
	}
	switch {
	case shortest == time.Hour:
		return WholeHour
	case len(states) == 1:
		return "since the start " + health.Span(shortest) + " ago"
	}
	return WholeHour + " (one replica started " + health.Span(shortest) + " ago)"
}
