package health

import (
	"time"

	"github.com/chancery-project/chancery/ca/retention/usage"
	"github.com/chancery-project/chancery/internal/text"
)

// judgeStorage reports a failure of the logs' retention, and disks that are full, filling up or too small.
func judgeStorage(s *usage.Status, now time.Time) (all []Finding) {
	if s == nil {
		return nil
	}
	if s.Error != "" {
		all = append(all, Found("disk.low", Warning, "log retention", "failed, so the logs keep growing: %s", s.Error))
	}
	for _, d := range s.Disks {
		switch {
		case d.Full:
			all = append(all, Found("disk.low", Critical, "disk of "+d.Path,
				"is full, except for the space reserved for admin actions"))
		case d.Exhausted:
			all = append(all, Found("disk.low", Warning, "disk of "+d.Path,
				"keeps filling, because the remaining log entries are needed to revoke unexpired certificates"))
		case d.DaysLeft != nil && *d.DaysLeft < 7 && d.ObservedSeconds >= 3600: // a short burst is no trend
			all = append(all, Found("disk.low", Warning, "disk of "+d.Path, "will be full in %.1f days", *d.DaysLeft))
		}
		if d.Pruned != nil && now.Sub(*d.Pruned) < 24*time.Hour {
			all = append(all, Found("logs.pruned-early", Warning, "disk of "+d.Path,
				"is too small for a retention of %s; entries were deleted early at %s", s.RetentionText(),
				text.Time(*d.Pruned)))
		}
	}
	return all
}
