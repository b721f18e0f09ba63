package consumers

import (
	"fmt"
	"os"
	"strings"
	"testing"
	"time"

	"github.com/chancery-project/chancery/api/delivery"
	"github.com/chancery-project/chancery/ca/document/wait"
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
		table.gather()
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
