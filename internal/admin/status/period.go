package status

import (
	"time"

	"github.com/chancery-project/chancery/ca/checkup"
)

// WholeHour is the Period of replicas that have all run for an hour.
const WholeHour = "in the last hour"

// Period names the time that the replicas' hourly counts cover. A restart resets them.
func Period(states ...*checkup.State) string {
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
		return "since the start " + checkup.Span(shortest) + " ago"
	}
	return WholeHour + " (one replica started " + checkup.Span(shortest) + " ago)"
}
