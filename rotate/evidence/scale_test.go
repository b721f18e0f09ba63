package evidence_test

import (
	"os"
	"path/filepath"
	"runtime"
	"sync"
	"testing"
	"time"

	"github.com/chancery-project/chancery/internal/durable/durabletest"
	"github.com/chancery-project/chancery/rotate/evidence"
	"github.com/chancery-project/chancery/test/process"
)

// call has the clients from first to end call a replica.
func (r *replica) call(first, end int, issuer string, generation uint64) {
	for i := first; i < end; i++ {
		r.Recorder.ToClient(pod(i), leaf(issuer, generation, time.Hour))
	}
}

// waits reports whether the consumers gate would wait for a replica's consumers.
func (r *replica) waits(other *replica) bool {
	e := r.stored()
	settled := map[uint64]bool{}
	for _, c := range other.stored().Settled {
		settled[c] = true
	}
	for _, b := range e.Behind {
		if !settled[b.Consumer] {
			return true
		}
	}
	return !e.Lost.IsZero()
}

// Clients that renew at another replica release a rotation long before their old certificates expire, although a status
// record lists only a small part of them. A single client that stays behind holds it.
func TestD2ClientsBeyondAStatusRecordAreSettled(t *testing.T) {
	clients := 3000
	room := 24 << 10
	if process.Full() {
		// as in Kubernetes
		clients = 200_000
		room = 256 << 10
	}
	withReplicas(t, func(w *replicaSet) {
		w.store.maxRecord = room
		a := w.start("a")
		b := w.start("b")
		for i := range clients {
			a.Recorder.ToClient(pod(i), leaf(oldIssuer, 1, 20*time.Hour))
		}
		a.acknowledge(5, trustNewBundle)
		b.acknowledge(5, trustNewBundle)
		sleep(90 * time.Second)
		if e := a.stored(); len(e.Behind) == 0 || len(e.Behind) > clients/5 || e.Total != uint64(clients) ||
			!a.waits(b) {
			t.Fatalf("%d of %d are listed", len(e.Behind), e.Total)
		}
		renew := func(first, end int) { // the second call shows that the first response arrived
			for i := first; i < end; i++ {
				c := pod(i)
				x := leaf(oldIssuer, 2, time.Hour)
				b.Recorder.ToClient(c, x)
				c.Shown = x.Serial
				b.Recorder.ToClient(c, leaf(oldIssuer, 2, time.Hour))
			}
		}
		renew(1, clients)
		for deadline := time.Now().Add(20 * time.Minute); len(a.stored().Behind) > 1; sleep(time.Second) {
			if !a.waits(b) || time.Now().After(deadline) {
				t.Fatalf("%d are listed; the gate waits: %v", len(a.stored().Behind), a.waits(b))
			}
		}
		if e := a.stored(); !a.waits(b) || !e.Lost.IsZero() || !named(e, identityOf(0), "has not called") {
			t.Errorf("with one client behind: %+v", e)
		}
		renew(0, 1)
		if sleep(30 * time.Second); a.waits(b) {
			t.Errorf("all have renewed: %+v", a.stored())
		}
	})
}

func TestD2ManyClientsSurviveARestartAndACrash(t *testing.T) {
	clients := 20_100 // more than fit in a status record, or in a snapshot of one piece
	if process.Full() {
		clients = 200_000
	}
	dir := t.TempDir()
	defer durabletest.WithoutSyncs(dir)()
	withReplicas(t, func(w *replicaSet) {
		files := func(c *evidence.Config) {
			c.File = filepath.Join(dir, "sealed")
			c.Journal = filepath.Join(dir, "journal")
			c.Sealer = w.sealer
		}
		known := func(when string, r *replica) {
			if _, n := r.Goal(); n != clients {
				t.Fatalf("%s: %d consumers are known; want %d", when, n, clients)
			}
		}
		var before, after runtime.MemStats
		runtime.GC()
		runtime.ReadMemStats(&before)
		r := w.start("a", files)
		const first = 1000 // the hashes of earlier pods are too short to be released
		r.call(first, first+clients/2, oldIssuer, 1)
		var rest sync.WaitGroup // beside the compaction that is due at the next tick
		rest.Go(func() { time.Sleep(time.Second); r.call(first+clients/2, first+clients, oldIssuer, 1) })
		rest.Wait()
		sleep(time.Second)
		runtime.GC()
		runtime.ReadMemStats(&after)
		t.Logf("%d bytes of memory and %d of journal for each client",
			(after.HeapAlloc-before.HeapAlloc)/uint64(clients),
			must(os.Stat(filepath.Join(dir, "journal"))).Size()/int64(clients))
		r.kill()
		r = w.start("a", files)
		known("after a crash", r)
		r.acknowledge(5, trustNewBundle)
		sleep(2 * time.Second)
		if r.stored().Lost.IsZero() {
			t.Error("the consumers that are not listed do not count")
		}
		r.stop()
		r = w.start("a", files)
		known("after a restart", r)
		r.acknowledge(5, trustNewBundle)
		if all, _ := r.Lagging.Laggards(time.Now(), 1); len(all) != 1 || all[0].Name == "" {
			t.Errorf("laggards: %v", all)
		}
		for i := range clients {
			r.Liveness.PodTerminated(pod(first+i).Pod, false)
		}
		sleep(30 * time.Second)
		if e := r.stored(); len(e.Behind) > 0 || !e.Lost.IsZero() {
			t.Errorf("all are gone, but %d are behind, and others until %s", len(e.Behind), e.Lost)
		}
	})
}
