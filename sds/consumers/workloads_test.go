package consumers

import (
	"fmt"
	"os"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/chancery-project/chancery/api/delivery"
)

// running is a process that never exits, because its start is not known.
var running = Process{UID: 1000, PID: int32(os.Getpid()), Start: 1 << 63}

// follow opens a stream that has acknowledged an SVID for ten minutes, and stays until it is a follower.
func follow(t *testing.T, table *Table, p Process, name string, prepare func(*Stream)) (*Stream, SVID) {
	s := table.Join(p, "", "test")
	prepare(s)
	v := svid(name, "v1", 10*time.Minute)
	v.Path = "/web"
	hand(t, s, v)
	s.See(acked(name, "v1"))
	s.Wrote()
	time.Sleep(2 * settleTime)
	s.Lacks([]SVID{v})
	expectWorkloads(t, table, "connected", "valid")
	return s, v
}

func asVolume(s *Stream) {
	s.SetPod("shop/web", "uid")
	s.ServesVolume()
	s.WritesTo(delivery.Directory{Path: "/pods/uid/volumes/kubernetes.io~csi/tls/mount", ID: fmt.Sprint(time.Now())})
}

func asWriter(s *Stream) { s.WritesTo(delivery.Directory{Path: "/run/tls", ID: "1"}) }

func asIs(*Stream) {}

func expectWorkloads(t *testing.T, table *Table, when string, want ...string) {
	t.Helper()
	table.maintain(table.now(), saveEvery)
	all, unobserved := table.Workloads()
	var got []string
	for _, w := range all {
		state := map[bool]string{true: "valid", false: "invalid"}[time.Now().Before(w.NotAfter)]
		state += map[bool]string{true: " lacking"}[w.Lacks != ""] + map[bool]string{true: " lost"}[w.Lost != ""]
		got = append(got, state)
	}
	if unobserved > 0 {
		got = append(got, fmt.Sprint(unobserved, " unobserved"))
	}
	if strings.Join(got, ", ") != strings.Join(want, ", ") {
		t.Errorf("%s: the workloads are %q, want %q", when, got, want)
	}
}

// restarted saves the table, and opens it as the next process would.
func (t *Table) restarted(tb *testing.T) *Table {
	if b := t.maintain(t.now(), 0); b != nil {
		<-b.done
	}
	next, _ := t.again(tb)
	return next
}

const apiName = workloadAPI + "spiffe://example.org/web"

func TestOnlyFollowersOutlastTheirStreams(t *testing.T) {
	for name, c := range map[string]struct {
		resource       string
		prepare        func(*Stream)
		closes         bool
		valid, expired []string
	}{
		"a volume without its driver":   {apiName, asVolume, true, []string{"valid lost"}, []string{"invalid lost"}},
		"a proxy without its agent":     {"default", asIs, false, []string{"valid lost"}, []string{"invalid lost"}},
		"a writer without its agent":    {apiName, asWriter, false, []string{"valid lost"}, []string{"invalid lost"}},
		"a proxy that leaves":           {"default", asIs, true, nil, nil},
		"a writer that is stopped":      {apiName, asWriter, true, []string{"1 unobserved"}, nil},
		"a program that fetched once":   {apiName, asIs, true, nil, nil},
		"a program with an idle stream": {apiName, asIs, false, nil, nil},
	} {
		synctest.Test(t, func(t *testing.T) {
			table, _ := open(t, t.TempDir())
			s, _ := follow(t, table, running, c.resource, c.prepare)
			if c.closes {
				s.Closed()
			}
			s.Leave()
			table = table.restarted(t)
			expectWorkloads(t, table, name, c.valid...)
			time.Sleep(time.Hour)
			expectWorkloads(t, table, name+", expired", c.expired...)
			expectWorkloads(t, table.restarted(t), name+", expired and restarted", c.expired...)
		})
	}
}

func TestAFollowerEndsWhenItIsGoneOrBack(t *testing.T) {
	invisible := func(connection uint64) Process { return Process{UID: 1000, Start: 1<<63 + connection} }
	for name, c := range map[string]struct {
		process Process
		prepare func(*Stream)
		then    func(*testing.T, *Table)
		want    []string
	}{
		"its process exits": {Process{1000, 1 << 30, 1}, asIs, func(*testing.T, *Table) {}, nil},
		"its pod ends":      {running, asVolume, func(_ *testing.T, table *Table) { table.ReleasePod("uid") }, nil},
		"its node reboots":  {running, asVolume, func(_ *testing.T, table *Table) { table.rows.boot = "another" }, nil},
		"it needs no SVID any more": {running, asIs, func(_ *testing.T, table *Table) {
			table.Join(running, "", "test").Lacks(nil)
			time.Sleep(2 * minLack)
		}, nil},
		"a new driver writes it": {invisible(1), asVolume, func(t *testing.T, table *Table) {
			follow(t, table, invisible(2), "default", asVolume)
			if n := len(table.Consumers("uid")); n != 1 {
				t.Errorf("the volume is %d consumers", n)
			}
		}, []string{"valid"}},
		"it reconnects from another container": {invisible(1), asIs, func(t *testing.T, table *Table) {
			follow(t, table, invisible(2), "default", asIs)
		}, []string{"valid"}},
	} {
		synctest.Test(t, func(t *testing.T) {
			table, _ := open(t, t.TempDir())
			s, _ := follow(t, table, c.process, "default", c.prepare)
			s.Leave()
			table = table.restarted(t)
			c.then(t, table)
			expectWorkloads(t, table, name, c.want...)
		})
	}
}

func TestAReloadIsNoLackUntilItsTimeout(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		table, _ := open(t, t.TempDir())
		s, _ := follow(t, table, running, apiName, asWriter)
		next := svid(apiName, "v2", time.Hour)
		next.Path = "/web"
		hand(t, s, next)
		after := func(d time.Duration, want string) {
			t.Helper()
			s.Lacks([]SVID{next})
			time.Sleep(d)
			s.Lacks([]SVID{next})
			expectWorkloads(t, table, fmt.Sprint("after another ", d), want)
		}
		table.Reloading(running, 2*time.Minute)
		after(2*time.Minute, "valid")
		if d := table.State(1).Details[0]; !d.Recent {
			t.Errorf("a rotation would ask for action: %+v", d)
		}
		after(time.Minute, "valid")
		after(time.Minute, "valid lacking")
		s.Leave()
		expectWorkloads(t, table.restarted(t), "after a restart", "valid lacking lost")
	})
}

func TestAWriterIsJudgedByTheSVIDInItsFiles(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		table, _ := open(t, t.TempDir())
		s, written := follow(t, table, running, apiName, asWriter)
		other := svid(workloadAPI+"spiffe://example.org/other", "v1", time.Minute)
		hand(t, s, other)
		s.See(Observed{SVIDs: map[string]string{apiName: "v1", other.Name: "v1"}})
		time.Sleep(2 * time.Minute)
		s.Lacks([]SVID{written, other})
		expectWorkloads(t, table, "before it says which one it has written", "invalid")
		s.Feeds(&delivery.AcknowledgeRequest{SpiffeId: "spiffe://example.org/web"})
		s.Lacks([]SVID{written, other})
		expectWorkloads(t, table, "afterwards", "valid")
		hand(t, s, written, svid(other.Name, "v2", time.Hour))
		s.Feeds(&delivery.AcknowledgeRequest{SpiffeId: "spiffe://example.org/other"})
		if got := table.State(1).Details[0].Workload; !strings.HasSuffix(got, " as /other") {
			t.Errorf("a writer that has chosen its second SVID is called %q", got)
		}
		s.Feeds(&delivery.AcknowledgeRequest{SpiffeId: "spiffe://example.org/web"})
		s.Leave()
		expectWorkloads(t, table.restarted(t), "after a restart", "valid lost")
	})
}

func TestAClientThatWaitsForItsFirstSVID(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		table, _ := open(t, t.TempDir())
		waiting := table.Join(running, "", "test")
		waiting.Lacks([]SVID{{}})
		expectWorkloads(t, table, "at first")
		time.Sleep(maxLack)
		if p := waiting.Lacks([]SVID{{}}); p != nil {
			t.Errorf("the agent has no SVID to deliver: %v", p)
		}
		expectWorkloads(t, table, "later", "invalid")
		waiting.Closed()
		waiting.Leave()
		expectWorkloads(t, table, "it has given up")

		// The program of this writer has not started yet.
		writer := table.Join(Process{UID: 1001}, "", "test")
		v := svid(apiName, "v1", time.Hour)
		hand(t, writer, v)
		writer.See(Observed{Rejected: map[string]string{"api": "no pid file"}})
		time.Sleep(time.Minute)
		writer.Lacks([]SVID{v})
		expectWorkloads(t, table, "a first reload fails")
	})
}
