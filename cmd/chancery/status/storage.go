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

func printStorage(say func(string, ...any), s *checkup.Storage) {
	if s == nil {
		return
	}
	say("log retention %s", s.Retention)
	for _, d := range s.Disks {
		trend := "days left not measured yet"
		if span := time.Duration(d.ObservedSeconds) * time.Second; d.DaysLeft != nil {
			trend = fmt.Sprintf("%.0f days left at the growth of the last %s", *d.DaysLeft, checkup.Span(span))
		} else if span >= time.Minute {
			trend = "no growth in the last " + checkup.Span(span)
		}
		say("disk of %s, %d MiB free, %s", d.Path, d.FreeBytes>>20, trend)
	}
}
