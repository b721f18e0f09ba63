package meshtable

import (
	"slices"
	"sync"

	"github.com/chancery-project/chancery/internal/collect"
	"github.com/chancery-project/chancery/internal/notify"
	"github.com/chancery-project/chancery/internal/quota"
	"github.com/chancery-project/chancery/mesh"
)

// record is a resource other than a pod. Pods have no records, because they are many and their keys follow from their
// addresses. They are read from the table.
type record struct {
	key     string
	current *version // nil once it is removed
}

// index maps each topic to the resources of one table that it selects, and to the agents that subscribe to it. It stays
// empty until the first agent subscribes by topic.
//
// The index also adds a resource of its own for each mesh.Range that contains the address of a destination or a pod.
// Every agent gets these, and so knows for which addresses it need not ask.
type index struct {
	table *Table
	done  <-chan struct{}
	start sync.Once // of watchTable

	mu      sync.Mutex // guards the rest, and all selections
	loaded  bool       // the table has been read once
	records map[string]*record
	// The records of each topic. Most topics have only one, which then needs no slice.
	firstRecord  map[topicID]*record
	otherRecords map[topicID][]*record
	// rangeUsers counts the destinations in each range, plus one if the range is in podRanges.
	rangeUsers  map[mesh.Range]int
	podRanges   map[mesh.Range]bool // the ranges that have ever had a pod; they are never removed
	podClusters []string            // the clusters that have ever had a pod

	selections  []*selection         // by slot; nil for a free slot
	subscribers map[topicID][]uint32 // the slots of the selections with each topic
	quota       quota.Keyed          // the quotaCost of the streams, by Agent.QuotaKey
}

func newIndex(table *Table, done <-chan struct{}) *index {
	return &index{
		table: table, done: done, records: map[string]*record{},
		firstRecord: map[topicID]*record{}, otherRecords: map[topicID][]*record{},
		rangeUsers: map[mesh.Range]int{}, podRanges: map[mesh.Range]bool{},
		subscribers: map[topicID][]uint32{}, quota: quota.NewKeyed(maxAllTopics, maxKeyTopics),
	}
}

// watchTable applies the table's changes until done is closed.
func (x *index) watchTable() {
	for applied := uint64(0); ; {
		u, changed := x.table.Since(applied)
		if u.Version != applied {
			applied = u.Version
			x.apply(u)
		}
		select {
		case <-changed:
		case <-x.done:
			return
		}
	}
}

// apply applies changes of the table atomically, so that no agent is sent a part of them.
func (x *index) apply(u notify.Update[[]byte]) {
	versions := map[string]*version{} // decoded before the mutex is taken
	for key, value := range u.Put {
		if _, isPod := mesh.ParsePodKey(key); !isPod {
			versions[key] = newVersion(key, value)
		}
	}
	x.mu.Lock()
	defer x.mu.Unlock()
	x.loaded = true
	if u.Full {
		// A full update lists no removals. The records show which other resources are gone, but not which pods.
		for _, s := range x.selections {
			if s != nil {
				s.requestRestart()
			}
		}
		for key := range x.records {
			if versions[key] == nil && !mesh.IsMark(key) { // the ranges are not in the table
				u.Removed = append(u.Removed, key)
			}
		}
	}
	for key := range u.Put {
		if v := versions[key]; v != nil {
			x.set(key, v)
		} else if at, ok := mesh.ParsePodKey(key); ok {
			x.podChanged(key, at)
		}
	}
	for _, key := range u.Removed {
		if at, ok := mesh.ParsePodKey(key); ok {
			x.podChanged(key, at)
		} else {
			x.set(key, nil)
		}
	}
}

// podChanged marks a pod as dirty for the agents that subscribe to its address. Like all methods below, it needs mu
// held.
func (x *index) podChanged(key string, at mesh.PodAddress) {
	x.podClusters = collect.AppendNew(x.podClusters, at.Cluster)
	if p := mesh.RangeOf(at.IP, ""); !x.podRanges[p] {
		x.podRanges[p] = true
		x.addRangeUsers(p, 1)
	}
	for _, slot := range x.subscribers[idOf(mesh.AddressTopic(at.IP))] {
		if s := x.selections[slot]; s.agent.seesPodsOf(at.Cluster) {
			s.markPodDirty(key)
		}
	}
}

// addRangeUsers changes the count of a range. The range's resource exists while the count is above zero.
func (x *index) addRangeUsers(p mesh.Range, n int) {
	key := p.Key()
	before := x.rangeUsers[p]
	x.rangeUsers[p] += n
	if before == 0 {
		x.set(key, newVersion(key, []byte("{}")))
	} else if x.rangeUsers[p] == 0 {
		delete(x.rangeUsers, p)
		x.set(key, nil)
	}
}

// set replaces a resource, or removes it if next is nil. It marks the resource as dirty for the agents that have the
// old version or need the new one.
func (x *index) set(key string, next *version) {
	r := x.records[key]
	if r == nil {
		r = &record{key: key}
	}
	old := r.current
	r.current = next
	x.records[key] = r
	if next == nil {
		delete(x.records, key)
	}
	// The subscribers of the old topics come first, because only the first mark records what an agent has.
	for _, t := range topicsOf(old) {
		for _, slot := range x.subscribers[t] {
			x.selections[slot].markDirty(key, old)
		}
	}
	for _, t := range topicsOf(old) {
		if hasTopic(topicsOf(next), t) {
			continue
		}
		x.removeRecord(t, r)
		for _, slot := range x.subscribers[t] {
			if s := x.selections[slot]; s.dirty[key] == nil && !s.selects(next) {
				delete(s.dirty, key) // the agent was never sent the resource, and no longer needs it
			}
		}
	}
	for _, t := range topicsOf(next) {
		if hasTopic(topicsOf(old), t) {
			continue
		}
		for _, slot := range x.subscribers[t] {
			x.selections[slot].markDirty(key, nil)
		}
		x.addRecord(t, r)
	}
	if next != nil {
		for _, p := range next.ranges {
			x.addRangeUsers(p, 1)
		}
	}
	if old != nil {
		for _, p := range old.ranges {
			x.addRangeUsers(p, -1)
		}
	}
}

// addRecord adds a record to those of a topic.
func (x *index) addRecord(t topicID, r *record) {
	if x.firstRecord[t] == nil {
		x.firstRecord[t] = r
	} else {
		x.otherRecords[t] = append(x.otherRecords[t], r)
	}
}

// removeRecord reverses addRecord.
func (x *index) removeRecord(t topicID, r *record) {
	others := x.otherRecords[t]
	if len(others) == 0 {
		delete(x.firstRecord, t)
		return
	}
	if x.firstRecord[t] == r { // another record takes its position, and leaves the list instead
		r = others[0]
		x.firstRecord[t] = r
	}
	removeFromList(x.otherRecords, t, r)
}

// eachRecord calls f for the records of a topic.
func (x *index) eachRecord(t topicID, f func(*record)) {
	if r := x.firstRecord[t]; r != nil {
		f(r)
		for _, r := range x.otherRecords[t] {
			f(r)
		}
	}
}

// removeFromList removes a value from the unordered list of a topic, which must have it, and frees unused memory.
func removeFromList[V comparable](lists map[topicID][]V, t topicID, v V) {
	list := lists[t]
	last := len(list) - 1
	list[slices.Index(list, v)] = list[last]
	lists[t] = slices.Delete(list, last, last+1)
	if last == 0 {
		delete(lists, t)
	} else if last < cap(list)/4 {
		lists[t] = slices.Clone(lists[t])
	}
}
