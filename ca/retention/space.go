package retention

import (
	"context"
	"errors"
	"time"

	"github.com/chancery-project/chancery/ca/issuelog"
	"github.com/chancery-project/chancery/internal/sys"
)

// This file prunes the logs by size, so that a disk stays below its configured percentage.

const (
	// margin is in percent of the disk. With a limit of 80%, pruning starts at 75% and frees space down to 70%.
	margin = 5
	// ownShare is the percentage of a disk that the logs keep, however full others make it. Deleting small logs would
	// destroy records without solving the problem.
	ownShare = 10
	// surveyEvery is how often the logs are measured while the disk's usage changes by less than a percent.
	surveyEvery = 10 * time.Minute
	// segmentsPerDisk limits the uncompressed part of the audit log to a small share of its disk.
	segmentsPerDisk = 64
)

// survey is a measurement of the logs on one disk, in bytes.
type survey struct {
	at         time.Time
	size, free int64 // of the disk
	logs       int64
	needed     int64     // the part of logs that revocation and verification need
	pruned     time.Time // when entries were last deleted to free space
	exhausted  bool      // the last attempt did not free enough
}

// budget returns how much the logs may take if the disk is to stay within a percentage.
func (s *survey) budget(percent int) int64 {
	others := s.size - s.free - s.logs
	return max(s.size/100*int64(percent)-others, s.size/100*ownShare)
}

// moved reports whether a disk's usage has changed enough for a new survey.
func (s *survey) moved(space sys.Disk) bool {
	change := int64(space.Available) - s.free
	return int64(space.Size) != s.size || max(change, -change) > s.size/100
}

// urgent reports whether a disk fills too fast to wait for the next regular maintenance.
func (m *Manager) urgent() bool {
	for _, d := range m.disks {
		s := d.survey.Load()
		last := d.last.Load()
		bounded := m.percent > 0 && d.hasLogs() && last != nil
		if bounded && (s == nil || s.moved(last.Disk)) {
			return true
		}
	}
	return false
}

// bound keeps the logs on a disk within their budget.
func (m *Manager) bound(ctx context.Context, d *disk, now time.Time) error {
	space, err := sys.DiskOf(d.dir)
	if m.percent == 0 || !d.hasLogs() || err != nil || space.Size == 0 {
		return nil
	}
	last := d.survey.Load()
	if last != nil && !last.moved(space) && !last.exhausted && now.Sub(last.at) < surveyEvery {
		return nil
	}
	s, err := m.measureLogs(d, now)
	if err != nil {
		return err
	}
	if last != nil {
		s.pruned = last.pruned
	}
	if s.logs > s.budget(m.percent-margin) {
		var freed int64
		freed, err = m.free(ctx, d, s.logs-s.budget(m.percent-2*margin), s.logs-s.budget(m.percent-margin),
			m.env.Clock.Earliest(now))
		if freed > 0 {
			if s.pruned.IsZero() {
				m.env.Logger.Warn("the disk is too small for the log retention; deleting the oldest entries early",
					"dir", d.dir)
			}
			s.pruned = now
			s.logs -= freed
			s.free += freed
			s.needed = min(s.needed, s.logs)
		}
		s.exhausted = s.logs > s.budget(m.percent-margin)
	}
	d.survey.Store(s)
	return err
}

// measureLogs takes a new survey of the logs on a disk.
func (m *Manager) measureLogs(d *disk, now time.Time) (*survey, error) {
	s := &survey{at: now}
	if d.issuance {
		total, expired, err := m.env.Issuance.Usage(now)
		if err != nil {
			return nil, err
		}
		s.logs = total
		s.needed = total - expired
	}
	if d.audit {
		segments, total, err := m.env.Audit.Segments()
		if err != nil {
			return nil, err
		}
		s.logs += total
		s.needed += total
		for _, x := range segments {
			if m.spares(x.Rotated, now) {
				s.needed -= x.Bytes
			}
		}
	}
	space, err := sys.DiskOf(d.dir)
	s.size = int64(space.Size)
	s.free = int64(space.Available)
	return s, err
}

// spares reports whether revocation can do without an audit segment. Without an issuance log, only the audit log has
// the serials of unexpired certificates.
func (m *Manager) spares(rotated, now time.Time) bool {
	return m.env.Issuance != nil || now.Sub(rotated) > m.env.MaxTTL
}

// free deletes the oldest entries of both logs until it has freed want bytes. It deletes the hashes that prove old
// checkpoints only as far as needed to free must bytes.
func (m *Manager) free(ctx context.Context, d *disk, want, must int64, now time.Time) (freed int64, err error) {
	shrink := func(bytes int64, c issuelog.Cut) {
		if d.issuance && freed < bytes {
			n, shrinkErr := m.env.Issuance.Shrink(ctx, bytes-freed, c, now)
			if freed += n; err == nil {
				err = shrinkErr
			}
		}
	}
	if d.audit {
		segments, _, listErr := m.env.Audit.Segments()
		err = listErr
		for _, x := range segments {
			shrink(want, issuelog.Cut{Written: x.Rotated})
			if freed >= want || !m.spares(x.Rotated, now) {
				break
			}
			if removeErr := x.Remove(); removeErr != nil {
				return freed, errors.Join(err, removeErr)
			}
			freed += x.Bytes
		}
	}
	shrink(want, issuelog.Cut{Written: now})
	shrink(want, issuelog.Cut{Written: now, Recent: true})
	shrink(must, issuelog.Cut{Written: now, Recent: true, Proofs: true})
	return freed, err
}

// usage returns how much of a disk's budget is taken by what revocation and verification need.
func (m *Manager) usage(d *disk) (used, limit int64) {
	if s := d.survey.Load(); s != nil {
		return s.needed, s.budget(m.percent - margin)
	}
	return 0, 0
}
