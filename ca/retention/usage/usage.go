// Package usage describes the disks and the log retention of a server, for the server and its clients.
package usage

import (
	"time"

	"github.com/chancery-project/chancery/internal/text"
)

// Status is the state of a server's disks and log retention. Its JSON is part of `chancery status`.
type Status struct {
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
func (s *Status) RetentionText() string {
	if d, err := time.ParseDuration(s.Retention); err == nil {
		return text.Duration(d)
	}
	return s.Retention
}
