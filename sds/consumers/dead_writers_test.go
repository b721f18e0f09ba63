package consumers

import (
	"os"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/chancery-project/chancery/api/delivery"
	"github.com/chancery-project/chancery/api/syncwire"
	"github.com/chancery-project/chancery/sds/socket"
)

// write starts a writer, and acknowledges its files.
func (w writer) write(t *testing.T, table *Table, watches bool) *Stream {
	s := w.start(t, table)
	if watches {
		s.PromisesGoodbye()
	}
	s.Feeds(&delivery.AcknowledgeRequest{SpiffeId: "spiffe://" + w.identity, Probes: []string{"8443"}})
	s.Wrote()
	return s
}

func (s *Stream) end() {
	s.Closed()
	s.Leave()
}

func TestOnlyAWriterThatVanishesHasDied(t *testing.T) {
	first := firstWriter()
	then := func(change func(*writer)) func(*testing.T, *Table) {
		return func(t *testing.T, table *Table) {
			first.write(t, table, true).end()
			next := first
			next.process.Start++
			change(&next)
			next.write(t, table, false).end()
		}
	}
	for name, c := range map[string]struct {
		run  func(*testing.T, *Table)
		dead int
	}{
		"it is killed":            {func(t *testing.T, table *Table) { first.write(t, table, true).end() }, 1},
		"it promises no goodbye":  {func(t *testing.T, table *Table) { first.write(t, table, false).end() }, 0},
		"its agent stops":         {func(t *testing.T, table *Table) { first.write(t, table, true).Leave() }, 0},
		"it is replaced":          {then(func(*writer) {}), 0},
		"in a new container":      {then(func(w *writer) { w.dir.ID = "7:2" }), 0},
		"with another identity":   {then(func(w *writer) { w.identity = "a.example/db" }), 0},
		"another directory's one": {then(func(w *writer) { w.dir.Path = "/run/other" }), 1},
		"another user's one":      {then(func(w *writer) { w.process.UID++ }), 1},
		"another pod's one":       {then(func(w *writer) { w.pod = "other" }), 1},
		"it says goodbye": {func(t *testing.T, table *Table) {
			s := first.write(t, table, true)
			table.Goodbye(first.process)
			s.end()
		}, 0},
		"it says goodbye without a stream": {func(t *testing.T, table *Table) {
			first.write(t, table, true).end()
			table.Goodbye(first.process)
		}, 0},
		"it runs without a stream": {func(t *testing.T, table *Table) {
			w := first
			w.process = ProcessOf(socket.ProcessWith(int32(os.Getpid())))
			w.write(t, table, true).end()
		}, 0},
		"it is replaced before its stream ends": {func(t *testing.T, table *Table) {
			defer first.write(t, table, true).end()
			next := first
			next.process.Start++
			next.write(t, table, true)
		}, 0},
		"its twin in another container goes on": {func(t *testing.T, table *Table) {
			twin := first
			twin.process.Start++
			twin.dir.ID = "7:2"
			s := twin.write(t, table, true)
			first.write(t, table, true).end()
			s.Feeds(&delivery.AcknowledgeRequest{SpiffeId: "spiffe://" + twin.identity})
		}, 1},
		"its pod is gone": {func(t *testing.T, table *Table) {
			first.write(t, table, true).end()
			time.Sleep(2 * time.Hour)
			table.maintain(table.now(), time.Hour)
			for _, uid := range table.DisconnectedPods() {
				table.ReleasePod(uid)
			}
		}, 0},
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				table, _ := open(t, t.TempDir())
				c.run(t, table)
				if early := table.DeadWriters(); len(early) > 0 {
					t.Errorf("a supervisor gets no time: %+v", early)
				}
				time.Sleep(replaceTime + time.Second)
				if dead := table.DeadWriters(); len(dead) != c.dead {
					t.Errorf("got %+v, want %d dead writers", dead, c.dead)
				}
			})
		})
	}
}

func TestADeadWriterOutlastsItsSVIDAndTheAgentButNotTheBoot(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		table, _ := open(t, t.TempDir())
		firstWriter().write(t, table, true).end()
		expiry := time.Now().Add(time.Hour)
		time.Sleep(time.Minute)
		table.DeadWriters()
		table = table.restarted(t)
		if len(table.DeadWriters()) != 1 {
			t.Error("a restart interrupts the finding")
		}
		time.Sleep(24 * time.Hour)
		table = table.restarted(t)
		dead := table.DeadWriters()
		if len(dead) != 1 || dead[0].Listeners() != (Listeners{"pod", "web", "8443"}) ||
			!dead[0].NotAfter.Equal(expiry) || table.State(0).Consumers != 0 {
			t.Fatalf("got %+v, and %+v", dead, table.State(0))
		}
		table.rows.boot = "next"
		if len(table.DeadWriters()) > 0 || len(table.restarted(t).DeadWriters()) > 0 {
			t.Error("the finding outlasts a reboot")
		}
	})
}

func TestAVolumeWithASignalIsUnconfirmedOnlyIfItsWriterSaysSo(t *testing.T) {
	table, _ := open(t, t.TempDir())
	w := firstWriter()
	s := w.start(t, table)
	s.ServesVolume()
	s.ExpectsSignal()
	expect := func(when, assurance string, findings int) {
		t.Helper()
		_, failing := table.Programs()
		got := table.State(0).Details[0].Assurance
		if !strings.HasPrefix(got, assurance) || len(table.Unsignaled()) != findings || len(failing) > 0 {
			t.Errorf("%s: got %q, with %v and %v", when, got, table.Unsignaled(), failing)
		}
	}
	expect("in a new pod", syncwire.Acknowledged, 0)
	ack := &delivery.AcknowledgeRequest{SpiffeId: "spiffe://" + w.identity, Unconfirmed: "it is not ready"}
	s.Feeds(ack)
	expect("before the signal", syncwire.Delivered, 0)
	ack.Unsignaled = true
	s.Feeds(ack)
	expect("without a handler", syncwire.Delivered, 1)
	s.Feeds(&delivery.AcknowledgeRequest{SpiffeId: ack.SpiffeId})
	s.end()
	expect("at the pod's end", syncwire.Acknowledged, 0)
}
