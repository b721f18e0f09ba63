package status

import (
	"fmt"
	"time"

	"github.com/chancery-project/chancery/api/chanceryv1"
	"github.com/chancery-project/chancery/ca/checkup"
)

func storageOf(r *chanceryv1.GetStatusResponse) *checkup.Storage {
	if r.GetLogRetention() == "" { // an older server
		return nil
	}
	s := &checkup.Storage{Retention: r.GetLogRetention(), Error: r.GetLogMaintenanceError(), Disks: []checkup.Disk{}}
	for _, d := range r.GetDisks() {
		s.Disks = append(s.Disks, checkup.Disk{
			Path: d.GetPath(), FreeBytes: d.GetFree(), Full: d.GetFull(),
			DaysLeft: d.DaysLeft, ObservedSeconds: d.GetObserved().GetSeconds(),
		})
	}
	return s
}

func (w summary) storage(s *checkup.Storage) {
	w.row("log retention", "%s", s.Retention)
	for _, d := range s.Disks {
		trend := "growth not measured yet"
		if span := time.Duration(d.ObservedSeconds) * time.Second; d.DaysLeft != nil {
			trend = fmt.Sprintf("%.0f days left at the growth rate of the last %s", *d.DaysLeft, checkup.Span(span))
		} else if span >= time.Minute {
			trend = "no growth in the last " + checkup.Span(span)
		}
		w.row("disk", "%s, %d MiB free, %s", d.Path, d.FreeBytes>>20, trend)
	}
}
