package consumers

import (
	"os"
	"slices"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/chancery-project/chancery/api/delivery"
)

// writer describes a process that writes files. PID 0 has no cgroup, and this process's PID has one.
type writer struct {
	process       Process
	pod, identity string
	dir           delivery.Directory
}

func firstWriter() writer {
	return writer{Process{1000, 0, 1}, "pod", "a.example/web", delivery.Directory{Path: "/run/tls", ID: "1:2"}}
}

func (w writer) start(t *testing.T, table *Table) *Stream {
	t.Helper()
	s := table.Join(w.process, "", "workload_x509_svid")
	s.SetPod("ns/"+w.pod, w.pod)
	s.WritesTo(w.dir)
	hand(t, s, svid("x509:spiffe://"+w.identity, "v1", time.Hour))
	return s
}

func TestOnlyTheSameWorkloadReplacesAWriter(t *testing.T) {
	self := int32(os.Getpid())
	for name, c := range map[string]struct {
		change func(earlier, later *writer)
		want   int
	}{
		"a restart":          {func(_, _ *writer) {}, 1},
		"after a migration":  {func(_, w *writer) { w.identity = "b.example/web" }, 1},
		"from another shell": {func(_, w *writer) { w.process.PID = self }, 1},
		"the directory was created again": {
			func(e, w *writer) {
				e.process.PID = self
				w.process.PID = self
				w.dir.ID = "1:3"
			}, 1,
		},
		"the same path in another container": {func(_, w *writer) {
			w.process.PID = self
			w.dir.ID = "7:2"
		}, 2},
		"nothing but the path is known": {func(e, w *writer) {
			e.dir.ID = ""
			w.dir.ID = ""
		}, 2},
		"another directory": {func(_, w *writer) { w.dir.Path = "/run/other" }, 2},
		"another user":      {func(_, w *writer) { w.process.UID++ }, 2},
		"another pod":       {func(_, w *writer) { w.pod = "other" }, 2},
		"another identity":  {func(_, w *writer) { w.identity = "a.example/db" }, 2},
	} {
		earlier := firstWriter()
		later := firstWriter()
		later.process.Start++
		c.change(&earlier, &later)
		table, _ := open(t, t.TempDir())
		earlier.start(t, table).Leave()
		table, _ = table.again(t)
		s := later.start(t, table)
		if n := table.State(1).Consumers; n != 2 {
			t.Errorf("%s: %d consumers before the files are written", name, n)
		}
		if s.Wrote(); table.State(1).Consumers != c.want {
			t.Errorf("%s: got %+v, want %d consumers", name, table.State(1).Details, c.want)
		}
	}
}

func TestAReplacedWriterWhoseStreamClosesLate(t *testing.T) {
	for delay, want := range map[time.Duration]int{time.Second: 1, 2 * closeTime: 2} {
		synctest.Test(t, func(t *testing.T) {
			table, _ := open(t, t.TempDir())
			later := firstWriter()
			later.process.Start++
			old := firstWriter().start(t, table)
			if later.start(t, table).Wrote(); table.State(1).Consumers != 2 {
				t.Error("a connected writer was released")
			}
			time.Sleep(delay)
			if old.Leave(); table.State(1).Consumers != want {
				t.Errorf("closed after %s: got %+v, want %d consumers", delay, table.State(1).Details, want)
			}
		})
	}
}

func TestADamagedFileOfWritersLosesNoConsumer(t *testing.T) {
	table, _ := open(t, t.TempDir())
	w := firstWriter()
	w.dir.Path = strings.Repeat("/ä", 1000) + "\n/tls"
	w.start(t, table).Leave()
	if d := table.State(1).Details[0]; len(d.Name) > 200 || !strings.Contains(d.Name, "?/tls") {
		t.Errorf("the name is %q", d.Name)
	}
	if err := os.WriteFile(table.writers.path, []byte("{"), 0o600); err != nil {
		t.Fatal(err)
	}
	table, log := table.again(t)
	if table.State(1).Consumers != 1 || !strings.Contains(log, "cannot read the directories") {
		t.Errorf("got %+v and the log %q", table.State(1), log)
	}
}

func TestAMigrationReplacesTheSVIDOfAWorkloadAPIClient(t *testing.T) {
	table, _ := open(t, t.TempDir())
	s := firstWriter().start(t, table)
	const migrated = "x509:spiffe://b.example/web"
	hand(t, s, svid("x509:spiffe://a.example/db", "v1", time.Hour), svid(migrated, "v2", time.Hour))
	s.See(acked(migrated, "v2"))
	var names []string
	for _, h := range s.of.SVIDs {
		names = append(names, h.Name)
	}
	if want := []string{"x509:spiffe://a.example/db", migrated}; !slices.Equal(names, want) {
		t.Errorf("the process counts with %q, want %q", names, want)
	}
}
