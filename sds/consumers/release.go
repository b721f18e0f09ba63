package consumers

import (
	"maps"
	"math/big"
	"os"
	"slices"
	"sync"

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

// SetCRLs gives the table the current CRLs, which may be nil. A revoked SVID does not count as in use: peers already
// reject it, so no rotation has to wait for its replacement.
func (t *Table) SetCRLs(crls *trust.CRLs) {
	t.mu.Lock()
	defer t.mu.Unlock()
	if t.crls != crls {
		t.crls = crls
		t.tell()
	}
}

// revoked reports whether an SVID is on its issuer's CRL. mu is held.
func (t *Table) revoked(h *handed) bool {
	if t.crls == nil {
		return false
	}
	serial, ok := new(big.Int).SetString(h.Serial, 16)
	return ok && t.crls.Lists(h.Issuer, serial)
}

// DisconnectedPods returns the UIDs of the pods that have a consumer without a stream.
func (t *Table) DisconnectedPods() []string {
	t.mu.Lock()
	defer t.mu.Unlock()
	var uids []string
	for _, c := range t.rows() {
		if c.PodUID != "" && len(c.streams) == 0 {
			uids = append(uids, c.PodUID)
		}
	}
	slices.Sort(uids)
	return slices.Compact(uids)
}

// ReleasePod forgets the consumers of a pod that has terminated.
func (t *Table) ReleasePod(uid string) {
	t.mu.Lock()
	defer t.mu.Unlock()
	released := func(c *consumer) bool { return c.PodUID == uid && len(c.streams) == 0 }
	t.gone = slices.DeleteFunc(t.gone, released)
	maps.DeleteFunc(t.live, func(_ Process, c *consumer) bool { return released(c) })
	t.dirty = true
	t.tell()
}
