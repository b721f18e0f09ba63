package consumers

import (
	"maps"
	"math/big"
	"os"
	"slices"
	"sync"

	"github.com/chancery-project/chancery/sds/socket"
	"github.com/chancery-project/chancery/trust"
	"github.com/chancery-project/chancery/trust/pki"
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
// wait for its replacement. The exception is a revoked SVID that may be in files; see rejected.
func (t *Table) SetBundle(b *trust.Bundle, served *trust.Identity) {
	t.mu.Lock()
	defer t.mu.Unlock()
	if served != nil {
		var above [][]byte // with a cross-certificate, the chain leads to several roots
		for _, c := range served.Chain {
			above = append(above, c.AuthorityKeyId)
		}
		if hasRoot(served.Bundle, above) {
			t.roots[string(served.Leaf().AuthorityKeyId)] = above
		}
	}
	if t.bundle != b {
		t.allowFor(b)
		t.bundle = b
		t.signal()
	}
}

// hasRoot reports whether a bundle has a root with one of the key IDs.
func hasRoot(b *trust.Bundle, keyIDs [][]byte) bool {
	return slices.ContainsFunc(keyIDs, func(id []byte) bool { return pki.HasID(b.All(), id) })
}

// rejected reports whether a consumer's SVID is on its issuer's CRL, or its root has left the bundle. A revoked SVID
// that was left in files still counts, because most programs that use files check no CRL. mu is held.
func (t *Table) rejected(c *consumer, h *handed) bool {
	if t.bundle == nil {
		return false
	}
	if root, known := t.roots[string(h.Issuer)]; known && !hasRoot(t.bundle, root) {
		return true
	}
	if c.InMemory == "" && len(c.streams) == 0 {
		return false
	}
	serial, ok := new(big.Int).SetString(h.Serial, 16)
	return ok && t.bundle.CRLs().Lists(h.Issuer, serial)
}

// dropRejected removes the SVIDs of disconnected consumers for which rejected is true, so that a restart does not bring
// them back. mu is held.
func (t *Table) dropRejected() (changed bool) {
	for _, c := range t.rows() {
		if n := len(c.SVIDs); len(c.streams) == 0 {
			c.SVIDs = slices.DeleteFunc(c.SVIDs, func(h handed) bool { return t.rejected(c, &h) })
			changed = changed || len(c.SVIDs) != n
		}
	}
	return changed
}

// DisconnectedPods returns the UIDs of the pods that have a volume, or a consumer without a stream.
func (t *Table) DisconnectedPods() []string {
	t.mu.Lock()
	defer t.mu.Unlock()
	var uids []string
	for _, c := range t.rows() {
		if c.PodUID != "" && len(c.streams) == 0 {
			uids = append(uids, c.PodUID)
		}
	}
	for _, f := range t.followers {
		if f.Volume {
			uids = append(uids, f.PodUID)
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
	maps.DeleteFunc(t.followers, func(_ string, f follower) bool { return f.PodUID == uid })
	t.dirty = true
	t.signal()
}
