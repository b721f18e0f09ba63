package consumers

import (
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/chancery-project/chancery/api/delivery"
	"github.com/chancery-project/chancery/ca/document/wait"
	"github.com/chancery-project/chancery/internal/durable/durabletest"
)

// noProcess is above the kernel's highest process ID.
const noProcess = 1<<22 + 1

// runJob adds a consumer that takes an SVID and leaves.
func runJob(t *testing.T, table *Table, p Process, generation int, lifetime time.Duration) *Stream {
	s := table.Join(p, "", "workload_x509_svid")
	v := svid("default", "v1", lifetime)
	v.Path = "/job"
	hand(t, s) // a view may have none
	table.mu.Lock()
	_, err := table.enter(s.of, []SVID{v})
	table.mu.Unlock()
	if err != nil {
		t.Fatal(err)
	}
	s.See(acked("default", "v1", "ROOTCA", generation))
	s.Leave()
	return s
}

func (t *Table) pruneAfter(d time.Duration) {
	t.mu.Lock()
	defer t.mu.Unlock()
	t.prune(moment{time.Now().Add(d), t.now().up + d})
}

func TestJobsThatArriveWithTheRootsDoNotExtendAPhase(t *testing.T) {
	table, _ := open(t, t.TempDir())
	runJob(t, table, Process{PID: noProcess}, 1, time.Minute)
	for i := range int32(3 * maxApart) {
		if runJob(t, table, Process{PID: noProcess + 1 + i}, 2, time.Hour); i%100 == 0 {
			table.pruneAfter(0)
		}
	}
	if s := table.State(2); s.Generation != 1 {
		t.Errorf("the first job no longer counts: %s", &s)
	}
	table.pruneAfter(2 * time.Minute)
	s := table.State(2)
	if s.Generation != 2 || s.Consumers != 3*maxApart || len(s.Details) > 2 || !s.Details[0].Exited {
		t.Errorf("after the first job's expiry: %s, with %d details", &s, len(s.Details))
	}
}

// Each new process makes the agent write the whole table.
func TestTheRunsOfAJobShareARow(t *testing.T) {
	table, _ := open(t, t.TempDir())
	defer durabletest.WithoutSyncs(filepath.Dir(table.file))()
	early := svid("default", "v1", time.Minute)
	late := svid("default", "v2", time.Hour)
	run := func(p Process, v SVID, generation int) {
		s := table.Join(p, "", "workload_x509_svid")
		s.SetPod("shop/cron", "uid")
		hand(t, s, v)
		s.See(acked("default", v.Version, "ROOTCA", generation))
		s.Leave()
		table.pruneAfter(0)
	}
	run(Process{PID: int32(os.Getpid()), Start: 1 << 63}, late, 2) // it has only disconnected
	run(Process{PID: noProcess}, early, 1)
	var id string
	for i := range int32(300) {
		run(Process{PID: noProcess + 1 + i}, []SVID{early, late}[i%2], 2)
		if n := table.rows.count(); n > maxExitedRows+1 {
			t.Fatalf("%d rows after %d runs", n, i+1)
		}
		details := table.State(3).Details
		if i > maxExitedApart && details[1].ID != id {
			t.Fatalf("after %d runs, their entry has another ID: %+v", i+1, details)
		}
		id = details[1].ID
	}
	s := table.State(3)
	if s.Consumers != 302 || s.Generation != 1 || len(s.Details) != 3 || s.Details[2].Exited ||
		s.Details[1].Name != "pod shop/cron, 300 exited processes" {
		t.Errorf("together they are %+v", s)
	}
	table.pruneAfter(2 * time.Minute)
	if b := table.maintain(table.now(), 0); b != nil {
		<-b.done
	}
	next, _ := table.again(t)
	if s := next.State(3); s.Consumers != 151 || s.Generation != 2 {
		t.Errorf("after the first SVID's expiry and a restart, they are %+v", s)
	}
	if next.ReleasePod("uid"); next.rows.count() != 0 {
		t.Errorf("%d rows outlast their pod", next.rows.count())
	}
}

func TestOnlyAProgramThatIsGoneHasExited(t *testing.T) {
	table, _ := open(t, t.TempDir())
	runJob(t, table, Process{PID: noProcess}, 1, time.Hour)
	runJob(t, table, Process{PID: noProcess + 1}, 2, time.Hour).WritesTo(delivery.Directory{Path: "/run/tls"})
	runJob(t, table, Process{PID: int32(os.Getpid()), Start: 1 << 63}, 3, time.Hour)
	table.pruneAfter(0)
	if d := table.State(4).Details[2]; !strings.HasSuffix(d.Workload, " as /job") || strings.HasPrefix(d.Workload, "a program") {
		t.Errorf("a running program is called %q", d.Workload)
	}
	table.pruneAfter(2 * settleTime)
	runJob(t, table, Process{PID: noProcess}, 1, time.Hour)
	if d := table.State(4).Details; !d[0].Recent || d[2].Recent {
		t.Errorf("only the one that has just left should be recent: %+v", d)
	}
	table.pruneAfter(0)
	for _, when := range []string{"apart", "merged"} {
		if d := table.State(4).Details; len(d) != 3 || !d[0].Exited || d[1].Exited || d[2].Exited {
			t.Errorf("%s: %+v", when, d)
		}
		table.rows.gather()
	}
}

// A server says that a lagging consumer needs action, unless it is recent.
func TestAConsumerGetsTimeToAcknowledgeNewRoots(t *testing.T) {
	table, _ := open(t, t.TempDir())
	roots, _ := revoking(t, issuer)
	table.SetBundle(roots.WithGeneration(2), nil)
	for _, generation := range []int{1, 2} {
		s := table.Join(Process{PID: noProcess + int32(generation)}, "", "sds")
		hand(t, s, svid("default", "v1", time.Hour))
		s.See(acked("default", "v1", "ROOTCA", generation))
	}
	table.pruneAfter(2 * settleTime)

	table.SetBundle(roots.WithGeneration(3), nil)
	if d := table.State(3).Details; d[0].Recent || !d[1].Recent {
		t.Errorf("only the one that had the previous roots should be recent: %+v", d)
	}
	table.pruneAfter(2 * settleTime)
	table.SetBundle(roots.WithGeneration(3), nil)
	if d := table.State(3).Details[1]; d.Recent || d.Why == "" {
		t.Errorf("after its time has passed: %+v", d)
	}
}

func TestManyAbandonedDirectoriesShareAnEntry(t *testing.T) {
	table, _ := open(t, t.TempDir())
	for i := range int32(maxLeftoversApart + 1) {
		if got := len(table.State(1).Details); got != int(i) {
			t.Fatalf("%d directories have %d entries", i, got)
		}
		job := runJob(t, table, Process{PID: noProcess + i}, 1, time.Hour)
		job.WritesTo(delivery.Directory{Path: fmt.Sprint("/t/", i)})
	}
	table.pruneAfter(2 * settleTime)
	all := table.State(2).Details
	if len(all) != 1 || all[0].Exited || all[0].Recent || wait.IdentityOf(all[0].Workload) != wait.Identity("/job") {
		t.Errorf("got %+v", all)
	}
}
