package retention

import (
	"errors"
	"log/slog"
	"os"
	"path/filepath"
	"sync/atomic"
	"time"

	"github.com/chancery-project/chancery/ca/retention/usage"
	"github.com/chancery-project/chancery/internal/sys"
)

const (
	// reserveFile occupies space that is freed when the disk fills up, whoever filled it.
	reserveFile = "disk.reserve"
	maxReserve  = 16 << 20
)

// disk is one file system that the server writes to.
type disk struct {
	dir      string
	reserve  uint64 // size of the reserve file, in bytes
	full     bool
	adjusted bool     // the reserve file matches full
	samples  []sample // one per minute, for a day

	audit, issuance bool // which logs it holds

	last   atomic.Pointer[measurement] // for metrics
	survey atomic.Pointer[survey]      // nil unless its logs are pruned by size
}

func (d *disk) hasLogs() bool { return d.audit || d.issuance }

type measurement struct {
	sys.Disk
	full bool
}

type sample struct {
	at   time.Time
	free uint64
}

// disksOf returns the file systems of the state and the two logs. It skips a directory whose name is empty.
func disksOf(state, audit, issuance string) (disks []*disk) {
	byDevice := map[uint64]*disk{}
	for _, dir := range []string{state, audit, issuance} {
		space, err := sys.DiskOf(dir)
		if dir == "" || err != nil {
			continue
		}
		d := byDevice[space.Device]
		if d == nil {
			d = &disk{dir: dir}
			byDevice[space.Device] = d
			disks = append(disks, d)
		}
		d.audit = d.audit || dir == audit
		d.issuance = d.issuance || dir == issuance
	}
	return disks
}

// measure reads the file system's free space, and returns its status. It returns nil if the file system does not report
// its size.
func (d *disk) measure(now time.Time) *usage.Disk {
	space, err := sys.DiskOf(d.dir)
	if err != nil || space.Size == 0 {
		return nil
	}
	d.reserve = min(maxReserve, space.Size/16)
	status := d.observe(now, space.Available)
	d.last.Store(&measurement{space, d.full})
	return status
}

// observe decides whether the disk is full, and estimates from a day's samples of free space how long it will last.
func (d *disk) observe(now time.Time, free uint64) *usage.Disk {
	limit := d.reserve
	if d.full {
		limit *= 3 // so that freeing the reserve does not count as recovery
	}
	if full := free < limit; full != d.full {
		d.full = full
		d.adjusted = false
	}
	s := &usage.Disk{Path: d.dir, FreeBytes: free, Full: d.full}
	if v := d.survey.Load(); v != nil {
		s.Exhausted = v.exhausted
		if !v.pruned.IsZero() {
			s.Pruned = new(v.pruned.UTC())
		}
		// Logs that will be pruned in time do not fill the disk, so the trend is that of the other files.
		if room := v.free + v.logs; !v.exhausted && room > v.size/100*2*ownShare {
			free = uint64(room)
		}
	}
	if !d.adjusted { // the reserve file is about to distort the trend
		d.samples = nil
		return s
	}
	if n := len(d.samples); n == 0 || now.Sub(d.samples[n-1].at) >= time.Minute {
		d.samples = append(d.samples[max(0, n-24*60):], sample{now, free})
	}
	first := d.samples[0]
	span := now.Sub(first.at)
	s.ObservedSeconds = int64(span.Seconds())
	if span >= time.Minute && free < first.free {
		s.DaysLeft = new(float64(free) / float64(first.free-free) * span.Hours() / 24)
	}
	return s
}

// adjustReserve deletes the reserve file when the disk becomes full, and allocates it when the disk is not.
func (d *disk) adjustReserve(logger *slog.Logger) {
	if d.adjusted || d.reserve == 0 {
		return
	}
	d.adjusted = true
	path := filepath.Join(d.dir, reserveFile)
	if d.full {
		logger.Error("disk is full; issuance stops, and admin actions use the reserved space", "dir", d.dir)
		sys.Remove(path)
		return
	}
	f, err := sys.OpenFile(path, os.O_WRONLY|os.O_CREATE, 0o600)
	if err == nil {
		err = errors.Join(sys.Allocate(f, int64(d.reserve)), f.Close())
	}
	if err != nil {
		logger.Warn("cannot reserve disk space for admin actions", "file", path, "reason", err.Error())
	}
}
