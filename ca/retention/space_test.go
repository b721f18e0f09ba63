package retention

import (
	"context"
	"os"
	"path/filepath"
	"testing"
	"time"

	"github.com/chancery-project/chancery/ca/audit"
	"github.com/chancery-project/chancery/ca/issuelog/issuelogtest"
	"github.com/chancery-project/chancery/ca/issuelog/verify"
	"github.com/chancery-project/chancery/ca/retention/usage"
	"github.com/chancery-project/chancery/internal/durable"
	"github.com/chancery-project/chancery/internal/durable/durabletest"
	"github.com/chancery-project/chancery/internal/limits"
	"github.com/chancery-project/chancery/internal/sys"
	"github.com/chancery-project/chancery/test/process"
)

const smallDisk, perStep = 2 << 20, 32

// step logs certificates for n times ten minutes after the start, and maintains the logs. It returns the disk's status
// and its usage in percent.
func (m *Manager) step(t *testing.T, n int, lifetime time.Duration) (usage.Disk, uint64) {
	t.Helper()
	now := issuelogtest.Start.Add(time.Duration(n) * 10 * time.Minute)
	records := issuelogtest.Pairs(n*perStep, perStep)
	for i := range records {
		records[i].Time = now
		if records[i].NotAfter != nil {
			records[i].NotAfter = new(now.Add(lifetime))
		}
	}
	must(0, m.env.Issuance.Write(records))
	must(0, m.env.Issuance.Sequence())
	for _, r := range records[1:] {
		must(0, m.env.Audit.AppendAsync(r))
	}
	must(0, m.env.Audit.Append(records[0]))
	m.maintain(t.Context(), now)
	m.checkDisks(now)
	if err := m.failure.Err(); err != nil {
		t.Fatal(err)
	}
	space := must(sys.DiskOf(m.env.StateDir))
	return (*m.status.Load())[0], 100 * (space.Size - space.Available) / space.Size
}

func mustProve(t *testing.T, dir string, pair int) {
	t.Helper()
	reader := must(verify.OpenReader(dir+"/log", ""))
	proof, err := reader.Prove(t.Context(), issuelogtest.Serial(pair))
	if err == nil {
		_, _, err = proof.Check(reader.PublicKey, nil)
	}
	if err != nil {
		t.Errorf("unexpired certificate %d: %v", pair, err)
	}
}

func TestSmallDiskStaysBelow80Percent(t *testing.T) {
	dir := durabletest.SmallDisk(t, smallDisk)
	m := newManager(t, dir, &Config{})
	must(0, m.env.Audit.Append(audit.Record{Time: issuelogtest.Start, Event: audit.Admin, Detail: "revoke something"}))
	m.step(t, 0, 365*day)
	saved := []byte(m.env.Issuance.Checkpoint())
	pruned := 0
	n := 1
	for ; pruned < 40; n++ {
		disk, used := m.step(t, n, time.Hour)
		if disk.Pruned != nil {
			pruned++
		}
		if used > 80 || (pruned > 0 && used < 60) || disk.Exhausted || n > 1000 {
			t.Fatalf("step %d: %d%% is used; %v", n, used, disk)
		}
		if pruned == 20 && verified(t, dir, saved).Pruned == 0 {
			t.Error("no entry was pruned")
		}
	}
	verified(t, dir, saved)
	mustProve(t, dir, 0)
	mustProve(t, dir, (n-6)*perStep)
	if admin := must(os.ReadFile(dir + "/audit.admin")); len(admin) == 0 {
		t.Error("the admin record is lost")
	}
}

func TestUnexpiredEntriesStayAndAreReportedEarly(t *testing.T) {
	dir := durabletest.SmallDisk(t, smallDisk)
	m := newManager(t, dir, &Config{})
	warned := 0
	for n := 0; ; n++ {
		disk, used := m.step(t, n, 30*day)
		if limits.ReadCapacity(m.env.Metrics)[0].Near() {
			warned++
		}
		if !disk.Exhausted {
			continue
		}
		if r := verified(t, dir, nil); warned < n/5 || used > 80 || r.Pruned > 0 {
			t.Errorf("warned in %d of %d steps; %d%% is used, and %d entries are pruned", warned, n, used, r.Pruned)
		}
		mustProve(t, dir, 0)
		if disk, used = m.step(t, n+31*24*6, time.Hour); disk.Exhausted || used > 75 {
			t.Errorf("after their expiry, %d%% is used; %v", used, disk)
		}
		return
	}
}

func TestProofsAreGivenUpLast(t *testing.T) {
	if !process.Full() {
		t.Skip("needs CHANCERY_FULL=1")
	}
	dir := durabletest.SmallDisk(t, smallDisk)
	m := newManager(t, dir, &Config{MaxDiskPercent: 30})
	for n := range 150 {
		if disk, used := m.step(t, n, time.Minute); used > 35 || disk.Exhausted {
			t.Fatalf("step %d: %d%% is used; %v", n, used, disk)
		}
	}
	if _, err := os.Stat(dir + "/log/tile/0/005"); err == nil {
		t.Error("no hashes were deleted")
	}
	for _, name := range must(filepath.Glob(dir + "/log/checkpoints/*")) {
		verified(t, dir, must(os.ReadFile(name)))
	}
}

func TestLogsThatAreNotPrunedBySize(t *testing.T) {
	for name, c := range map[string]struct {
		config        *Config
		others, until uint64 // percent of the disk
	}{
		"small logs on a disk that others fill": {&Config{}, 67, 78},
		"forever":                               {&Config{Retention: "forever"}, 50, 76},
		"by age alone":                          {&Config{MaxDiskPercent: 100}, 50, 76},
	} {
		dir := durabletest.SmallDisk(t, smallDisk)
		must(0, os.WriteFile(dir+"/other", make([]byte, smallDisk*c.others/100), 0o600))
		m := newManager(t, dir, c.config)
		for n := 0; ; n++ {
			if disk, used := m.step(t, n, time.Minute); disk.Pruned != nil || disk.Exhausted {
				t.Fatalf("%s: %d%% is used; %v", name, used, disk)
			} else if used >= c.until {
				break
			}
		}
	}
	if _, err := (&Config{MaxDiskPercent: 99}).Parse(); err == nil {
		t.Error("99% leaves no room for the reserve")
	}
}

func TestInterruptedMaintenanceCompressesKeptBundles(t *testing.T) {
	dir := t.TempDir()
	m := newManager(t, dir, &Config{Retention: "24h"})
	m.issueBatch(0, 0) // its first certificate outlives the retention
	now := m.issueBatch(3, 0)
	ctx, cancel := context.WithCancel(t.Context())
	defer cancel()
	remove := durable.Inject(dir, func(s durable.Step, do func(int) error) error {
		if filepath.Base(s.To) == "pruned" {
			cancel()
		}
		return do(-1)
	})
	must(0, m.env.Issuance.Maintain(ctx, m.retention, now))
	remove()
	must(os.Stat(dir + "/log/tile/entries/000"))
	must(0, m.env.Issuance.Maintain(t.Context(), m.retention, now))
	if got := must(filepath.Glob(dir + "/log/tile/entries/000*")); len(got) != 1 || filepath.Ext(got[0]) != ".zst" {
		t.Errorf("the kept bundle is %q", got)
	}
}
