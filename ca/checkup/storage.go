package checkup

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
}

func (s *Storage) judge() (all []Finding) {
	if s == nil {
		return nil
	}
	if s.Error != "" {
		all = append(all, Found("disk.low", Warning, "log retention", "failed, so the logs keep growing: %s", s.Error))
	}
	for _, d := range s.Disks {
		switch {
		case d.Full:
			all = append(all, Found("disk.low", Critical, "disk of "+d.Path, "is full, except for the space reserved for admin actions"))
		case d.DaysLeft != nil && *d.DaysLeft < 7 && d.ObservedSeconds >= 3600: // a short burst is no trend
			all = append(all, Found("disk.low", Warning, "disk of "+d.Path, "will be full in %.1f days", *d.DaysLeft))
		}
	}
	return all
}
