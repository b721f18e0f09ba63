package consumers

import (
	"os"
	"slices"
	"sync"

	"github.com/chancery-project/chancery/internal/text"
	"github.com/chancery-project/chancery/sds/socket"
	"github.com/chancery-project/chancery/trust"
)

// A consumer is released before its SVIDs expire only on positive evidence that it is gone. A closed stream or a
// deleted pod object is not such evidence.

// pidNamespace identifies this process's PID namespace. It is empty if unknown.
var pidNamespace = sync.OnceValue(func() string {
	name, _ := os.Readlink("/proc/self/ns/pid")
	return name
})

// KeysInMemory records that the stream's process does not export its keys, so its SVIDs are out of use once it exits.
func (s *Stream) KeysInMemory() {
	s.table.mu.Lock()
	defer s.table.mu.Unlock()
	s.of.InMemory = pidNamespace()
}

// exitedWithKeys reports whether a process of this boot has exited and left no key behind.
func (c *consumer) exitedWithKeys() bool {
	return c.InMemory != "" && c.InMemory == pidNamespace() && socket.Exited(c.PID, c.Start)
}

// endedWithBoot reports whether a process of an earlier boot kept its keys in memory, so that the reboot destroyed them.
func (c *consumer) endedWithBoot(boot string) bool {
	return c.InMemory != "" && c.Boot != "" && boot != "" && c.Boot != boot
}

// SetBundle gives the table the current roots and CRLs, and an SVID of the agent, which may be nil. An SVID that is
// revoked, or whose root has left the bundle, does not count as in use: peers already reject it, so no rotation has to
// wait for its replacement. The exception is a revoked SVID that may be in files; see
// currentRoots.rejected.
func (t *Table) SetBundle(b *trust.Bundle, served *trust.Identity) {
	t.mu.Lock()
	defer t.mu.Unlock()
	if served != nil {
		t.roots.learn(served)
	}
	if t.roots.bundle != b {
		if current := t.roots.generation(); b != nil && b.Generation() != current {
			t.rows.allowSettling(current)
		}
		t.roots.bundle = b
		t.signal()
	}
}

// DisconnectedPods returns the UIDs of the pods that have a volume, a dead writer, or a consumer without a stream.
func (t *Table) DisconnectedPods() []string {
	t.mu.Lock()
	defer t.mu.Unlock()
	var uids []string
	for _, c := range t.rows.withSVIDs() {
		if c.PodUID != "" && len(c.streams) == 0 {
			uids = append(uids, c.PodUID)
		}
	}
	for _, w := range t.dead {
		if w.PodUID != "" {
			uids = append(uids, w.PodUID)
		}
	}
	uids = append(uids, t.followers.podsWithVolumes()...)
	slices.Sort(uids)
	return slices.Compact(uids)
}

// ReleasePod forgets the consumers of a pod that has terminated.
func (t *Table) ReleasePod(uid string) {
	t.mu.Lock()
	defer t.mu.Unlock()
	t.rows.remove(func(c *consumer) bool { return c.PodUID == uid && len(c.streams) == 0 })
	t.followers.forgetPod(uid)
	t.forgetWriters(func(w DeadWriter) bool { return w.PodUID == uid })
	t.modified()
}

// ReleaseWorkload forgets what a broker holds for a workload that has exited. The Broker API requires the broker to
// drop those SVIDs.
func (t *Table) ReleaseWorkload(broker Process, workload string) {
	r := row{UID: broker.UID, PID: broker.PID, Start: broker.Start, For: text.Clip(workload, maxPod)}
	t.mu.Lock()
	defer t.mu.Unlock()
	if c := t.rows.live[r.process()]; c != nil && r.For != "" && len(c.streams) == 0 {
		delete(t.rows.live, r.process())
		t.modified()
	}
}
