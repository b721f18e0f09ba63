package consumers

import (
	"cmp"
	"maps"
	"time"

	"github.com/chancery-project/chancery/internal/clock"
	"github.com/chancery-project/chancery/internal/collect"
	"github.com/chancery-project/chancery/sds/socket"
)

// This file remembers the writers that have died, beyond the expiry of their SVIDs and across restarts of the agent. A
// writer has died if it has promised a goodbye, and a running agent has seen its stream end without one. So nothing
// follows from a stream that ends with the agent, or from a writer that makes no promise.

// replaceTime is how long a supervisor may take to restart a writer.
const replaceTime = 30 * time.Second

// farewell is what a consumer has said about its end.
type farewell struct {
	promised, said bool
	program        socket.Peer // the process in its pid file; zero if that is unknown
}

// DeadWriter is a writer that has died, and that no other has replaced. Its fields are stored as JSON.
type DeadWriter struct {
	Key, Boot         string
	Name, Pod, PodUID string
	Writer, Program   Process // Program is zero if it is unknown
	Dir               directory
	Died              time.Time
	NotAfter          time.Time // of the last SVID that it was sent
	Due               bool      // replaceTime has passed, or that SVID has expired
}

// Listeners returns the writer's identity and its probes.
func (w DeadWriter) Listeners() Listeners { return Listeners{w.PodUID, w.Dir.Identity, w.Dir.Probes} }

// Running reports whether the process is known to run.
func (p Process) Running() bool { return socket.Peer{PID: p.PID, Start: p.Start}.Running() }

// PromisesGoodbye records that the stream's process calls Goodbye if it stops on purpose.
func (s *Stream) PromisesGoodbye() {
	s.table.mu.Lock()
	defer s.table.mu.Unlock()
	s.of.farewell.promised = true
}

// Reloads records the process in a writer's pid file. It need not exist.
func (s *Stream) Reloads(pid int32) {
	program := socket.ProcessWith(pid)
	s.table.mu.Lock()
	defer s.table.mu.Unlock()
	s.of.farewell.program = program
}

// Goodbye records that a process stops on purpose. Its stream may have closed before.
func (t *Table) Goodbye(p Process) {
	t.mu.Lock()
	defer t.mu.Unlock()
	if c := t.rows.live[p]; c != nil {
		c.farewell.said = true
	}
	t.forgetWriters(func(w DeadWriter) bool { return w.Writer == p })
}

// noteDeath records a consumer whose last stream has closed, if that is the death of a writer. mu is held.
func (t *Table) noteDeath(c *consumer) {
	unexpected := c.farewell.promised && !c.farewell.said && !c.wasReplaced()
	if !unexpected || c.dir.Path == "" || c.dir.Identity == "" || len(t.dead) >= maxApart {
		return
	}
	w := DeadWriter{
		Key: "dead/" + c.writerKey(), Boot: c.Boot, Name: c.name(), Pod: c.Pod, PodUID: c.PodUID, Dir: c.dir,
		Writer: c.process(), Program: ProcessOf(c.farewell.program), Died: time.Now(),
	}
	for _, h := range c.SVIDs {
		if c.hasWritten(h.Name) {
			w.NotAfter = clock.Later(w.NotAfter, h.NotAfter)
		}
	}
	w.NotAfter = cmp.Or(w.NotAfter, w.Died) // the table has dropped an expired SVID
	t.dead = collect.Put(t.dead, w.Key, w)
	t.modified()
}

// succeed forgets the dead writers whose place a writer has taken. One that has only just started also takes the place
// of one with the same path and identity, because a new container has a new directory. mu is held.
func (t *Table) succeed(c *consumer, started bool) {
	t.forgetWriters(func(w DeadWriter) bool {
		alike := started && w.Dir.Path == c.dir.Path && w.Dir.Identity == c.dir.Identity
		return w.Writer.UID == c.UID && w.PodUID == c.PodUID && (alike || c.dir.same(w.Dir))
	})
}

// forgetWriters removes dead writers. It stores that at once, or a crash would bring their findings back. mu is held.
func (t *Table) forgetWriters(match func(DeadWriter) bool) {
	before := len(t.dead)
	maps.DeleteFunc(t.dead, func(_ string, w DeadWriter) bool { return match(w) })
	if len(t.dead) != before {
		t.scheduleWrite()
	}
}

// Retire forgets a dead writer, because its program no longer uses its files.
func (t *Table) Retire(key string) {
	t.mu.Lock()
	defer t.mu.Unlock()
	t.forgetWriters(func(w DeadWriter) bool { return w.Key == key })
}

// DeadWriters returns the writers that have died since the machine booted, and that nothing has replaced in time.
func (t *Table) DeadWriters() (all []DeadWriter) {
	t.mu.Lock()
	defer t.mu.Unlock()
	t.forgetWriters(func(w DeadWriter) bool { return w.Boot != t.rows.boot })
	for key, w := range t.dead {
		late := time.Since(clock.Later(w.Died, t.opened)) > replaceTime || time.Now().After(w.NotAfter)
		// The agent itself ends the stream of a running writer whose identity is withdrawn.
		if !w.Due && late && !w.Writer.Running() {
			w.Due = true
			t.dead[key] = w
			t.modified()
		}
		if w.Due {
			all = append(all, w)
		}
	}
	return all
}
