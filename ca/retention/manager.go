package retention

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"log/slog"
	"math"
	"os"
	"path/filepath"
	"sync/atomic"
	"time"

	"github.com/prometheus/client_golang/prometheus"

	"github.com/chancery-project/chancery/ca"
	"github.com/chancery-project/chancery/ca/audit"
	"github.com/chancery-project/chancery/ca/issuelog"
	"github.com/chancery-project/chancery/ca/retention/usage"
	"github.com/chancery-project/chancery/internal/clock"
	"github.com/chancery-project/chancery/internal/limits"
	"github.com/chancery-project/chancery/internal/task"
)

// Env is what a Manager works on.
type Env struct {
	Config    *Config // may be nil
	Audit     *audit.Log
	AuditPath string
	Issuance  *issuelog.Log // may be nil
	StateDir  string
	Profile   string // the name of the workload profile
	MaxTTL    time.Duration
	Clock     *clock.Monitor // may be nil
	Logger    *slog.Logger
	Metrics   prometheus.Registerer
}

// Manager maintains the logs of one server.
type Manager struct {
	env       Env
	enabled   bool
	retention issuelog.Retention
	percent   int // how full a disk may get; 0 if the logs are not pruned by size
	disks     []*disk

	status  atomic.Pointer[[]usage.Disk]
	failure *task.Failure // of the last maintenance
}

// New returns a manager. The config must be valid.
func New(e Env) *Manager {
	_, noMarker := os.Stat(e.AuditPath + markerSuffix)
	m := &Manager{env: e, enabled: e.Config != nil || noMarker == nil}
	m.retention, _ = e.Config.Parse()
	if m.enabled {
		m.percent = e.Config.diskPercent()
	}
	var auditDir, issuanceDir string
	if info, err := os.Lstat(e.AuditPath); err == nil && info.Mode().IsRegular() {
		auditDir = filepath.Dir(e.AuditPath)
	}
	if e.Issuance != nil {
		issuanceDir = e.Issuance.Dir()
	}
	m.disks = disksOf(e.StateDir, auditDir, issuanceDir)
	for _, d := range m.disks {
		limits.DeclareCapacity(e.Metrics, "log_bytes", func() (used, limit int64) { return m.usage(d) })
	}
	m.failure = &task.Failure{
		Logger: m.env.Logger, Message: "log maintenance failed; retrying", Severe: true,
		Recovered: "log maintenance works again",
	}
	m.checkDisks(time.Now())
	e.Metrics.MustRegister(diskCollector(m.disks), prometheus.NewGaugeFunc(prometheus.GaugeOpts{
		Name: "chancery_server_disk_days_left",
		Help: "Days until the first of the server's disks is full, at the last day's growth.",
	}, func() float64 {
		days := math.Inf(1)
		for _, d := range *m.status.Load() {
			if d.DaysLeft != nil {
				days = min(days, *d.DaysLeft)
			}
		}
		return days
	}))
	return m
}

// Run maintains the logs until ctx is canceled.
func (m *Manager) Run(ctx context.Context) error {
	go every(ctx, time.Second, m.checkDisks) // not awaited: a disk can hang
	if !m.enabled {
		return nil
	}
	interval := min(10*time.Second, cmp.Or(m.retention.Entries/4, time.Hour))
	last := time.Now()
	every(ctx, min(interval, time.Second), func(now time.Time) {
		if now.Sub(last) >= interval || m.urgent() {
			last = now
			m.maintain(ctx, now)
		}
	})
	return nil
}

func every(ctx context.Context, interval time.Duration, f func(time.Time)) {
	task.Loop{Every: interval, Delayed: true}.Run(ctx, task.Do(func() { f(time.Now()) }))
}

// maintain prunes both logs by age, and then each disk by size.
func (m *Manager) maintain(ctx context.Context, now time.Time) {
	var err error
	retention := m.retention
	if m.env.Clock.Doubt().Ahead > 0 { // entries may only seem to be old
		retention = issuelog.Retention{}
	}
	if m.env.Issuance != nil {
		err = m.env.Issuance.Maintain(ctx, retention, now)
	}
	keep := retention.Entries
	// Audit records stay at least as long as their certificates can be valid.
	if keep > 0 {
		keep = max(keep, m.env.MaxTTL)
	}
	segment := int64(math.MaxInt64)
	for _, d := range m.disks {
		if last := d.last.Load(); m.percent > 0 && d.audit && last != nil {
			segment = int64(last.Size / segmentsPerDisk)
		}
	}
	err = errors.Join(err, m.env.Audit.MaintainAt(segment, keep, now))
	for _, d := range m.disks {
		err = errors.Join(err, m.bound(ctx, d, now))
	}
	m.failure.Record(ctx, err)
}

// checkDisks measures the disks, and stops issuance while one is full. It does that before it frees the disk's reserve,
// so that only admin actions, CRLs and CA certificates use the freed space.
func (m *Manager) checkDisks(now time.Time) {
	status := []usage.Disk{}
	for _, d := range m.disks {
		if s := d.measure(now); s != nil {
			status = append(status, *s)
		}
	}
	m.status.Store(&status)
	var reject func(audit.Record) error
	if full := m.Err(); full != nil {
		reject = func(r audit.Record) error {
			leaf := r.Profile == m.env.Profile || r.Profile == ca.SecretProfileName
			if r.Event == audit.Denied || r.Event == audit.JWT || (r.Event == audit.Intent && leaf) {
				return full
			}
			return nil
		}
	}
	m.env.Audit.Restrict(reject)
	for _, d := range m.disks {
		d.adjustReserve(m.env.Logger)
	}
}

// Err returns an error while a disk is too full to issue certificates.
func (m *Manager) Err() error {
	for _, d := range *m.status.Load() {
		if d.Full {
			return fmt.Errorf("no space left on the disk of %s, except for admin actions; free some or "+
				"lower logs.retention", d.Path)
		}
	}
	return nil
}

// Status returns the state of the disks and of the retention.
func (m *Manager) Status() *usage.Status {
	s := &usage.Status{Retention: "forever", Disks: *m.status.Load()}
	if m.enabled && m.retention.Entries > 0 {
		s.Retention = m.retention.Entries.String()
	}
	if err := m.failure.Err(); err != nil {
		s.Error = err.Error()
	}
	return s
}
