package health

import (
	"time"

	"github.com/chancery-project/chancery/internal/text"
)

// Storage is the state of a server's disks and log retention.
type Storage struct {
	Retention string `json:"retention"`       // a duration, or "forever"
	Error     string `json:"error,omitempty"` // of the last log maintenance
	Disks     []Disk `json:"disks"`
}

// Disk is a file system that a server writes to.
type Disk struct {
	Path      string `json:"path"`
	FreeBytes uint64 `json:"freeBytes"`
	Full      bool   `json:"full,omitempty"`
	// DaysLeft extrapolates the growth of the last ObservedSeconds. It is nil if there was none.
	DaysLeft        *float64 `json:"daysLeft,omitempty"`
	ObservedSeconds int64    `json:"observedSeconds"`
	// Pruned is when log entries were last deleted before the end of their retention, to free space.
	Pruned *time.Time `json:"prunedEarly,omitempty"`
	// Exhausted is set if the logs exceed their share of the disk, and nothing more may be deleted.
	Exhausted bool `json:"exhausted,omitempty"`
}

// RetentionText returns the retention for people, such as "7 d" or "forever".
func (s *Storage) RetentionText() string {
	if d, err := time.ParseDuration(s.Retention); err == nil {
		return text.Duration(d)
	}
	return s.Retention
}

func (s *Storage) judge(now time.Time) (all []Finding) {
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
				stamp(*d.Pruned)))
		}
	}
	return all
}
