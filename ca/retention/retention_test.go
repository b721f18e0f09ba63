package retention

import (
	"bytes"
	"errors"
	"io/fs"
	"log/slog"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	prometheus "github.com/prometheus/client_golang/prometheus"

	"github.com/chancery-project/chancery/ca/audit"
	"github.com/chancery-project/chancery/ca/issuelog"
	"github.com/chancery-project/chancery/ca/issuelog/issuelogtest"
	"github.com/chancery-project/chancery/ca/issuelog/verify"
	"github.com/chancery-project/chancery/internal/durable/durabletest"
	"github.com/chancery-project/chancery/trust/pki/pkitest"
)

const day, perBatch = 24 * time.Hour, 200

func must[T any](v T, err error) T { return pkitest.Must(v, err) }

func newManager(t *testing.T, dir string, c *Config) *Manager {
	quiet := slog.New(slog.DiscardHandler)
	must(issuelog.Create(dir+"/log", "test"))
	e := Env{
		Config: c, AuditPath: dir + "/audit", Audit: must(audit.Open(dir + "/audit")), StateDir: dir, MaxTTL: day, Profile: "workload",
		Issuance: must(issuelog.Open(issuelog.Config{Dir: dir + "/log", Logger: quiet})), Logger: quiet, Metrics: prometheus.NewRegistry(),
	}
	t.Cleanup(func() { e.Audit.Close(); e.Issuance.Close() })
	return New(e)
}

// issueBatch logs one of up to eight batches of day n and returns its time. The very first certificate is valid for a year.
func (m *Manager) issueBatch(n, batch int) time.Time {
	now := issuelogtest.Start.Add(time.Duration(n) * day)
	records := issuelogtest.Pairs((8*n+batch)*perBatch, perBatch)
	for i := range records {
		records[i].Time = now
		if records[i].NotAfter != nil {
			records[i].NotAfter = new(now.Add(time.Hour))
		}
	}
	if n+batch == 0 {
		records[0].NotAfter = new(now.Add(365 * day))
	}
	must(0, errors.Join(m.env.Issuance.Write(records), m.env.Issuance.Sequence()))
	for _, r := range records[:len(records)-1] {
		must(0, m.env.Audit.AppendAsync(r))
	}
	must(0, m.env.Audit.Append(records[len(records)-1])) // waits for the others
	return now
}

func logBytes(dir string) (n int64) {
	filepath.Walk(dir, func(_ string, info fs.FileInfo, _ error) error {
		if !info.IsDir() && info.Name() != reserveFile && !strings.Contains(info.Name(), "journal") {
			n += info.Size()
		}
		return nil
	})
	return n
}

func verified(t *testing.T, dir string, earlier []byte) *verify.Report {
	t.Helper()
	r := must(verify.Log(t.Context(), verify.Config{Dir: dir + "/log", Earlier: earlier}))
	if len(r.Findings) > 0 {
		t.Fatalf("%+v", r.Findings)
	}
	return r
}

func TestPlateauOverTenPeriods(t *testing.T) {
	dir := t.TempDir()
	defer durabletest.WithoutSyncs(dir)()
	m := newManager(t, dir, &Config{Retention: "48h", ProofRetention: "48h"})
	must(0, m.env.Audit.Append(audit.Record{Time: issuelogtest.Start, Event: audit.Admin, Actor: "admin", Detail: "revoke something"}))
	var sizes []int64
	for n := range 20 {
		var now time.Time
		for batch := range 8 {
			now = m.issueBatch(n, batch)
		}
		m.maintain(t.Context(), now.Add(13*time.Hour))
		must(0, m.failure.Err())
		sizes = append(sizes, logBytes(dir))
	}
	t.Log("bytes by day:", sizes)
	before := sizes[1] - sizes[0]
	after := (sizes[19] - sizes[5]) / 14
	if after > 12<<10 || after > before/20 { // a checkpoint and its tile stay
		t.Errorf("the logs grow by %d bytes a day, and by %d before retention applied", after, before)
	}
	checkpoints := must(filepath.Glob(dir + "/log/checkpoints/*"))
	for _, name := range []string{checkpoints[0], checkpoints[7], checkpoints[19]} {
		if r := verified(t, dir, must(os.ReadFile(name))); r.Pruned < r.Size*3/4 {
			t.Errorf("%+v", r)
		}
	}
	reader := must(verify.OpenReader(dir+"/log", ""))
	if _, _, err := must(reader.Prove(t.Context(), issuelogtest.Serial(0))).Check(reader.PublicKey, nil); err != nil {
		t.Errorf("the unexpired certificate: %v", err)
	}
	if _, err := reader.Prove(t.Context(), issuelogtest.Serial(5*perBatch)); !errors.Is(err, verify.ErrNotLogged) {
		t.Errorf("an expired certificate: %v", err)
	}
	if !bytes.Contains(must(os.ReadFile(dir+"/audit.admin")), []byte("revoke something")) {
		t.Error("the admin record is lost")
	}
	must(0, os.Remove(must(filepath.Glob(dir + "/log/tile/entries/000*"))[0]))
	if r, err := verify.Log(t.Context(), verify.Config{Dir: dir + "/log"}); err == nil && len(r.Findings) == 0 {
		t.Error("a deletion outside retention goes unnoticed")
	}
}

func TestCrashDuringMaintenance(t *testing.T) {
	dir := t.TempDir()
	m := newManager(t, dir, &Config{Retention: "24h"})
	must(0, os.Remove(filepath.Join(dir, reserveFile)))
	m.issueBatch(0, 0)
	m.issueBatch(0, 1)
	now := m.issueBatch(3, 0)
	disk := durabletest.Watch(t, dir)
	must(0, m.env.Issuance.Maintain(t.Context(), m.retention, now))
	want := verified(t, dir, nil)
	disk.Crashes(1, func(_ bool, left *durabletest.Left) {
		verified(t, left.Dir, nil)
		l := must(issuelog.Open(issuelog.Config{Dir: left.Dir + "/log", Logger: m.env.Logger}))
		must(0, errors.Join(l.Maintain(t.Context(), m.retention, now), l.Close()))
		if got := verified(t, left.Dir, nil); got.Pruned == 0 || got.Pruned != want.Pruned || got.Root != want.Root {
			t.Errorf("%s: %+v", left, got)
		}
	})
}

func TestOnlyNewInstallsAreBounded(t *testing.T) {
	for existing, want := range map[string]string{"other": "168h0m0s", "audit": "forever", "mark": "forever"} {
		dir := t.TempDir()
		must(0, errors.Join(os.WriteFile(dir+"/"+existing, nil, 0o600), MarkIfNew(dir+"/audit", dir+"/mark")))
		if status := newManager(t, dir, nil).Status(); status.Retention != want {
			t.Errorf("with the file %s: %s", existing, status.Retention)
		}
	}
}

func TestDaysLeft(t *testing.T) {
	d := &disk{adjusted: true}
	if s := d.observe(issuelogtest.Start, 49<<20); s.DaysLeft != nil {
		t.Errorf("an estimate from one sample: %v", s)
	}
	if s := d.observe(issuelogtest.Start.Add(time.Hour), 48<<20); s.DaysLeft == nil || *s.DaysLeft != 2 {
		t.Errorf("%v", s)
	}
}
