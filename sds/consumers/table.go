// Package consumers records which processes received SVIDs from an agent: the SVIDs that each may still present, the
// bundle generation that it has acknowledged, and its NACKs. Rotations use this as evidence. A consumer counts until
// its last SVID expires, whether or not it is connected, unless it is proven to be gone. An SVID is written to disk
// before it is served, or else journaled by a server, so the record survives agent restarts.
//
// Nothing is assumed. A consumer has only what it acknowledged, and one with an SVID but no validation context is
// unknown. A table that replaces a lost one gets a new ID, so that it cannot be mistaken for evidence that there are no
// consumers.
package consumers

import (
	"bytes"
	"cmp"
	"context"
	"fmt"
	"log/slog"
	"os"
	"slices"
	"strings"
	"sync"
	"time"

	"github.com/chancery-project/chancery/internal/durable"
	"github.com/chancery-project/chancery/internal/notify"
	"github.com/chancery-project/chancery/internal/task"
	"github.com/chancery-project/chancery/internal/text"
	"github.com/chancery-project/chancery/sds/socket"
	"github.com/chancery-project/chancery/trust"
)

// Limits of a table.
const (
	maxConsumers = 20000 // rows
	maxApart     = 1000  // disconnected consumers; beyond this they are merged; see gather
	maxSVIDs     = 64    // per consumer
	maxContexts  = 1000  // per consumer
	maxRejected  = 64    // per consumer
	maxName      = 4096  // bytes of a resource name
	maxMessage   = 300   // bytes of a NACK message
	maxPod       = 160   // bytes of a pod's namespace and name
	maxNode      = 100   // bytes of a node ID

	// strayFor is how long a validation context still counts after its stream closed while the process has other
	// streams. Streams may break and reconnect one at a time.
	strayFor = 2 * time.Minute
	// saveEvery is how often changes that are safe to lose in a crash are written.
	saveEvery = 5 * time.Second
)

// Process identifies a consumer across all its connections and streams.
type Process struct {
	UID   uint32
	PID   int32
	Start uint64 // as in socket.Peer
}

// ProcessOf returns the process behind a connection.
func ProcessOf(p socket.Peer) Process { return Process{p.UID, p.PID, p.Start} }

// SVID is an SVID about to be served, under the resource name that was requested.
type SVID struct {
	Name     string
	Version  string // the resource version that an ACK refers to
	Issuer   []byte // subject key identifier
	Serial   string // hex
	NotAfter time.Time
	Path     string // of its SPIFFE ID
	Lifetime time.Duration
}

// Observed is the state of one stream.
type Observed struct {
	Node string // the client's self-reported node ID
	// SVIDs maps each identity name that was sent to the last version acknowledged, or "".
	SVIDs map[string]string
	// Contexts maps each local validation context to the last bundle generation acknowledged, or 0.
	Contexts map[string]uint64
	// Rejected maps each name with an outstanding NACK to the error message. Taken lists the names whose latest version
	// was acknowledged.
	Rejected map[string]string
	Taken    []string
}

// Config configures a Table.
type Config struct {
	File   string       // its directory must exist
	Logger *slog.Logger // nil: nothing is logged
}

// Table is one agent's consumer table. It is safe for concurrent use.
type Table struct {
	file   string
	logger *slog.Logger
	lock   *os.File // held for as long as the table is used
	boot   string   // the boot ID; processes of other boots have exited
	opened time.Time

	mu      sync.Mutex // guards all below
	id      [16]byte
	live    map[Process]*consumer // of this boot
	gone    []*consumer           // of earlier boots, and merged rows
	bundle  *trust.Bundle         // the current roots and CRLs; nil before SetBundle
	roots   map[string][][]byte   // the key IDs of the CAs above each issuer, as far as they are known
	probed  map[Listeners]string  // why the probes prove nothing, or "" if they pass
	changed notify.Guarded        // notified when the result of State changes
	dirty   bool                  // there are unwritten changes that are safe to lose
	saved   time.Time             // when the file was last written
	next    *batch                // the pending write; nil if none
	last    *batch                // the pending or running write; nil if none
	failing bool                  // the last write failed
	progress

	savedWriters []byte              // the content of the writers' file, as last stored
	followers    map[string]follower // by followerKey
}

// consumer is a row and its open streams.
type consumer struct {
	row
	streams map[*Stream]struct{}
	joined  time.Time // when its first stream opened

	verifier string // the program that it says it is; empty if unknown

	executable, path string    // for display; unknown after a restart until it reconnects
	exited           bool      // its process is known to be gone
	recent           time.Time // when it connected, left or was sent new roots; zero once settleTime has passed

	replaced  time.Time // when another writer last wrote its directory; see Wrote
	reloading time.Time // until when it may be reloading its program
	crlGap    crlGap
}

// Stream is one stream of a consumer.
type Stream struct {
	table *Table
	of    *consumer
	seen  Observed // the latest state passed to See

	withheld error           // why the last Hand failed; nil if it succeeded
	lacking  map[string]lack // by name; see Lacks
	holds    *holding        // the worst SVID that the last Lacks found; nil if the stream wants none
}

// batch is a write that callers wait for.
type batch struct {
	done chan struct{}
	err  error // valid once done is closed
}

// ID identifies the table. A new ID means that the earlier table was lost.
func (t *Table) ID() []byte { return bytes.Clone(t.id[:]) }

// Close waits for the pending writes unless the disk hangs, and releases the file's lock. A later write could replace
// the table of the next process.
func (t *Table) Close() error {
	t.mu.Lock()
	last := t.last
	t.mu.Unlock()
	if last != nil {
		<-last.done
	}
	durable.Prefixes{t.file}.Close()
	return durable.Unlock(t.lock)
}

// joinRow registers a stream of the consumer that r identifies.
func (t *Table) joinRow(r row, api string) *Stream {
	t.mu.Lock()
	defer t.mu.Unlock()
	c := t.live[r.process()]
	if c == nil {
		r.Boot = t.boot
		r.Count = 1
		c = &consumer{row: r, streams: map[*Stream]struct{}{}}
		t.live[r.process()] = c
	}
	c.API = cmp.Or(c.API, api)
	s := &Stream{table: t, of: c}
	if len(c.streams) == 0 {
		c.executable = executableOf(r.PID)
		c.exited = false
		c.joined = time.Now()
		c.recent = c.joined
		// The process has reconnected. Its earlier contexts and NACKs count for strayFor, unless a stream renews them.
		for i := range c.Contexts {
			c.Contexts[i].stray = c.joined
		}
		for i := range c.Rejected {
			c.Rejected[i].stray = c.joined
		}
	}
	c.streams[s] = struct{}{}
	return s
}

// SetPod records the pod of the stream's process. The name is NAMESPACE/NAME.
func (s *Stream) SetPod(name, uid string) {
	s.table.mu.Lock()
	defer s.table.mu.Unlock()
	s.of.Pod = text.Clip(name, maxPod)
	s.of.PodUID = text.Clip(uid, maxNode)
}

// enter adds new SVIDs to a row, and returns the highest number among all the given ones. mu is held.
func (t *Table) enter(c *consumer, svids []SVID) (last uint64, _ error) {
	if len(svids) > 0 && len(c.SVIDs) == 0 && t.count() >= maxConsumers {
		return 0, fmt.Errorf("consumer table %s is full (%d rows)", t.file, maxConsumers)
	}
	if len(svids) > 0 {
		c.path = svids[0].Path
	}
	for _, v := range svids {
		if i := c.find(v.Name, v.Version); i >= 0 {
			last = max(last, c.SVIDs[i].number)
			continue
		}
		h := handed{
			Name: v.Name, Version: v.Version, Issuer: hexBytes(v.Issuer), Serial: v.Serial, NotAfter: v.NotAfter.UTC(),
		}
		h.expiry = t.now().up + time.Until(v.NotAfter)
		h.lifetime = v.Lifetime
		if err := h.check(); err != nil {
			return 0, fmt.Errorf("consumer table: %w", err)
		}
		if len(c.SVIDs) >= maxSVIDs && !c.shrink() {
			return 0, fmt.Errorf("consumer table: %s has reached the limit of %d SVIDs from different issuers",
				c.name(), maxSVIDs)
		}
		t.entered++
		h.number = t.entered
		last = h.number
		c.SVIDs = append(c.SVIDs, h)
		t.signal()
	}
	return last, nil
}

// shrink drops the oldest SVID that another from the same issuer outlives. Only each issuer's last expiry matters.
func (r *row) shrink() bool {
	for i, v := range r.SVIDs {
		outlived := func(o handed) bool {
			return o.Version != v.Version && o.Issuer.equal(v.Issuer) && !o.NotAfter.Before(v.NotAfter)
		}
		if slices.ContainsFunc(r.SVIDs[i+1:], outlived) {
			r.SVIDs = slices.Delete(r.SVIDs, i, i+1)
			return true
		}
	}
	return false
}

// See updates the table with the current state of a stream.
func (s *Stream) See(o Observed) {
	t := s.table
	t.mu.Lock()
	defer t.mu.Unlock()
	c := s.of
	before := s.seen
	if _, open := c.streams[s]; !open {
		return
	}
	s.seen = o
	changed := false
	if o.Node != "" && o.Node != c.Node {
		c.Node = text.Clip(o.Node, maxNode)
		changed = true
	}
	for name, message := range o.Rejected {
		changed = c.reject(name, text.Clip(message, maxMessage)) || changed
	}
	for _, name := range o.Taken {
		n := len(c.Rejected)
		c.Rejected = slices.DeleteFunc(c.Rejected, func(r rejection) bool { return r.Name == name && !c.rejects(name) })
		changed = changed || len(c.Rejected) != n
	}
	for name, version := range o.SVIDs {
		changed = s.acknowledge(name, version) || changed
	}
	changed = c.giveUp(before) || changed
	for name, generation := range o.Contexts {
		changed = c.trust(name, generation) || changed
	}
	if changed {
		t.dirty = true
		t.signal()
	}
}

// acknowledge records that a process now uses this version. It replaces earlier versions, unless another stream may
// still have them.
func (s *Stream) acknowledge(name, version string) (changed bool) {
	c := s.of
	at := c.find(name, version)
	if at < 0 {
		return false
	}
	changed = !c.SVIDs[at].Acked
	c.SVIDs[at].Acked = true
	keep := c.SVIDs[:0:0]
	for i, v := range c.SVIDs {
		if i < at && sameResource(v.Name, name) && !c.holds(v.Name, v.Version) {
			changed = true
			continue
		}
		keep = append(keep, v)
	}
	c.SVIDs = keep
	return changed
}

// workloadAPI starts the name of an SVID that was sent over the Workload API.
const workloadAPI = "x509:"

// sameResource reports whether two names are for one SVID of a process. A Workload API client's SVID is named by its
// SPIFFE ID, whose trust domain changes in a migration.
func sameResource(a, b string) bool {
	return a == b || (strings.HasPrefix(a, workloadAPI) && strings.HasPrefix(b, workloadAPI) && pathOf(a) == pathOf(b))
}

// holds reports whether any stream may still have a version of an SVID: the stream's last ACK was for that version, or
// it has acknowledged none yet. mu is held.
func (c *consumer) holds(name, version string) bool {
	for s := range c.streams {
		if v, sent := s.seen.SVIDs[name]; sent && (v == version || v == "") {
			return true
		}
	}
	return false
}

// giveUp drops the names that a stream unsubscribed from and no other stream uses. mu is held.
func (c *consumer) giveUp(before Observed) (changed bool) {
	contexts := len(c.Contexts)
	rejected := len(c.Rejected)
	c.Contexts = slices.DeleteFunc(c.Contexts, func(x trusts) bool {
		_, asked := before.Contexts[x.Name]
		return asked && !c.asks(x.Name)
	})
	c.Rejected = slices.DeleteFunc(c.Rejected, func(r rejection) bool {
		_, asked := before.Rejected[r.Name]
		return asked && !c.knows(r.Name)
	})
	return len(c.Contexts) != contexts || len(c.Rejected) != rejected
}

// reject records a NACK. mu is held.
func (c *consumer) reject(name, message string) (changed bool) {
	at := slices.IndexFunc(c.Rejected, func(r rejection) bool { return r.Name == name })
	if at < 0 && (len(c.Rejected) >= maxRejected || len(name) > maxName) { // the overflow shares one permanent entry
		name = ""
		at = slices.IndexFunc(c.Rejected, func(r rejection) bool { return r.Name == name })
	}
	if at < 0 {
		c.Rejected = append(c.Rejected, rejection{Name: name, Message: message})
		return true
	}
	r := &c.Rejected[at]
	changed = r.Message != message
	r.Message = message
	r.stray = time.Time{}
	return changed
}

// rejects reports whether any stream has an outstanding NACK for a name. mu is held.
func (c *consumer) rejects(name string) bool {
	for s := range c.streams {
		if _, is := s.seen.Rejected[name]; is {
			return true
		}
	}
	return false
}

// knows reports whether any stream has an SVID or validation context with this name. mu is held.
func (c *consumer) knows(name string) bool {
	for s := range c.streams {
		_, svid := s.seen.SVIDs[name]
		_, rejected := s.seen.Rejected[name]
		if svid || rejected {
			return true
		}
	}
	return c.asks(name)
}

// asks reports whether any stream subscribes to a validation context. mu is held.
func (c *consumer) asks(name string) bool {
	for s := range c.streams {
		if _, is := s.seen.Contexts[name]; is {
			return true
		}
	}
	return false
}

// trust sets a validation context's generation to the lowest that the consumer's streams have acknowledged. A stream
// without an ACK leaves the previous value. mu is held.
func (c *consumer) trust(name string, reported uint64) (changed bool) {
	at := slices.IndexFunc(c.Contexts, func(x trusts) bool { return x.Name == name })
	if at < 0 {
		if len(c.Contexts) >= maxContexts || len(name) > maxName {
			name = "" // the overflow shares one entry, which is never acknowledged
			if at = slices.IndexFunc(c.Contexts, func(x trusts) bool { return x.Name == name }); at >= 0 {
				return false
			}
		}
		c.Contexts = append(c.Contexts, trusts{Name: name})
		at = len(c.Contexts) - 1
		changed = true
	}
	x := &c.Contexts[at]
	x.stray = time.Time{}
	if reported > 0 && reported == x.Generation { // still the lowest, so the other streams need not be read
		return changed
	}
	lowest := uint64(0)
	found := false
	for s := range c.streams {
		if g := s.seen.Contexts[name]; g > 0 && (!found || g < lowest) {
			lowest = g
			found = true
		}
	}
	if found && x.Generation != lowest {
		x.Generation = lowest
		changed = true
	}
	return changed
}

// Leave records that a stream has closed. Its process still counts as having its SVIDs.
func (s *Stream) Leave() {
	t := s.table
	t.mu.Lock()
	defer t.mu.Unlock()
	c := s.of
	delete(c.streams, s)
	now := time.Now()
	if len(c.streams) == 0 {
		c.recent = now
	}
	for i := range c.Contexts {
		if x := &c.Contexts[i]; x.stray.IsZero() && !c.asks(x.Name) {
			x.stray = now
		}
	}
	for i := range c.Rejected {
		if x := &c.Rejected[i]; x.stray.IsZero() && !c.knows(x.Name) {
			x.stray = now
		}
	}
	if len(c.streams) == 0 && c.wasReplaced() {
		c.SVIDs = nil
		t.dirty = true
		t.signal()
	}
	if len(c.streams) == 0 && len(c.SVIDs) == 0 {
		delete(t.live, c.process())
		return
	}
	t.signal()
}

// Run drops expired entries and saves the table periodically, until ctx is canceled.
func (t *Table) Run(ctx context.Context) error {
	task.Loop{Every: time.Second, Delayed: true}.Run(ctx, task.Do(func() { t.maintain(t.now(), saveEvery) }))
	if b := t.maintain(t.now(), 0); b != nil {
		<-b.done
		if !durable.Faulty(b.err) {
			return b.err
		}
	}
	return nil
}

func (t *Table) now() moment {
	now := time.Now()
	return moment{now, now.Sub(t.opened)}
}

// maintain drops expired entries and starts a write if one is due.
func (t *Table) maintain(now moment, every time.Duration) *batch {
	t.mu.Lock()
	defer t.mu.Unlock()
	t.prune(now)
	if !t.dirty || (now.wall.Sub(t.saved) < every && !now.wall.Before(t.saved)) {
		return nil
	}
	t.saved = now.wall // even on failure; the write is retried later
	return t.join()
}

// prune drops expired SVIDs, the consumers that are proven to be gone, and the contexts and NACKs that no stream has
// used for strayFor. It merges disconnected consumers if there are many. mu is held.
func (t *Table) prune(now moment) {
	changed := t.dropRejected()
	all := t.gone[:0:0]
	for _, c := range t.gone {
		changed = c.drop(now) || changed
		if c.endedWithBoot(t.boot) {
			changed = true
		} else if len(c.SVIDs) > 0 {
			all = append(all, c)
		}
	}
	t.gone = all
	disconnected := 0
	anyExited := false
	for p, c := range t.live {
		changed = c.drop(now) || changed
		anyExited = t.settle(c, now.wall) || anyExited
		if len(c.streams) > 0 {
			n := len(c.Contexts) + len(c.Rejected)
			old := func(stray time.Time) bool { return !stray.IsZero() && now.wall.Sub(stray) > strayFor }
			c.Contexts = slices.DeleteFunc(c.Contexts, func(x trusts) bool { return old(x.stray) })
			c.Rejected = slices.DeleteFunc(c.Rejected, func(r rejection) bool {
				return old(r.stray) && !c.knows(r.Name)
			})
			changed = changed || len(c.Contexts)+len(c.Rejected) != n
		} else if len(c.SVIDs) == 0 {
			delete(t.live, p)
		} else if c.exitedWithKeys() {
			delete(t.live, p)
			changed = true
		} else {
			disconnected++
		}
	}
	if anyExited {
		removed := t.mergeExited()
		disconnected -= removed
		changed = changed || removed > 0
	}
	if disconnected > maxApart {
		t.gather()
		changed = true
	}
	if changed {
		t.dirty = true
		t.signal()
	}
}

// Changed returns a channel that is closed when the result of State changes.
func (t *Table) Changed() <-chan struct{} {
	t.mu.Lock()
	defer t.mu.Unlock()
	return t.changed.Next()
}

// signal wakes the callers of Changed. mu is held.
func (t *Table) signal() {
	t.changed.Notify()
}

// count returns the number of rows. mu is held.
func (t *Table) count() int { return len(t.gone) + len(t.live) }
