package agents

import (
	"encoding/json"
	"hash/maphash"
	"slices"
	"sync"
	"sync/atomic"

	"github.com/chancery-project/chancery/internal/feed"
	"github.com/chancery-project/chancery/internal/mesh"
)

// maxMeshPatches is the number of earlier versions from which a resource keeps its patch.
const maxMeshPatches = 4

// meshTopic stands for a mesh.Topic in 8 bytes.
type meshTopic uint64

var meshSeed = maphash.MakeSeed()

func meshTopicOf(t mesh.Topic) meshTopic { return meshTopic(maphash.String(meshSeed, string(t))) }

// everyAgent is the topic of the settings and the ranges.
var everyAgent = meshTopicOf("")

// zoneTopic returns the topic of a node's zone, to which the streams of that node subscribe unasked.
func zoneTopic(key string) meshTopic { return meshTopicOf(mesh.NameTopic(key)) }

// meshVersion is one version of a resource other than a pod.
type meshVersion struct {
	value  []byte
	digest mesh.Digest
	topics []meshTopic // sorted
	ranges []mesh.Range

	mu      sync.Mutex // guards patches
	patches []meshPatch
}

type meshPatch struct {
	from  mesh.Digest
	patch []byte
}

func newMeshVersion(key string, value []byte) *meshVersion {
	v := &meshVersion{value: value, digest: mesh.DigestOf(key, value)}
	if mesh.IsZoneKey(key) {
		v.topics = []meshTopic{zoneTopic(key)}
		return v
	}
	var r mesh.Resource
	if json.Unmarshal(value, &r) != nil || r.Destination == nil {
		v.topics = []meshTopic{everyAgent}
		return v
	}
	topics := r.Current().Topics()
	v.topics = make([]meshTopic, len(topics))
	for i, t := range topics {
		v.topics[i] = meshTopicOf(t)
	}
	slices.Sort(v.topics)
	v.ranges = mesh.RangesOf(r.Current())
	return v
}

// patchFrom returns the patch from an earlier version. Streams share it.
func (v *meshVersion) patchFrom(base *meshVersion) []byte {
	v.mu.Lock()
	defer v.mu.Unlock()
	for _, p := range v.patches {
		if p.from == base.digest {
			return p.patch
		}
	}
	patch := feed.Diff(base.value, v.value)
	if len(v.patches) == maxMeshPatches {
		v.patches = slices.Delete(v.patches, 0, 1)
	}
	if len(patch) < len(v.value)/2 {
		v.patches = append(v.patches, meshPatch{base.digest, patch})
	}
	return patch
}

// meshRecord is a resource other than a pod. Pods are many, and are read from the table by their address.
type meshRecord struct {
	key     string
	current *meshVersion // nil once it is removed
}

// meshIndex finds the resources of a topic, and the streams that a change concerns. It follows the table from when the
// first agent subscribes by topic.
type meshIndex struct {
	table  *feed.Table[[]byte]
	ending <-chan struct{}
	start  sync.Once
	// withoutTopics counts the streams of agents that know no topics.
	withoutTopics atomic.Int32

	mu      sync.Mutex // guards the rest, and all selections
	loaded  bool
	records map[string]*meshRecord
	// Most topics have one record, so only the further ones take a slice.
	first   map[meshTopic]*meshRecord
	further map[meshTopic][]*meshRecord
	// ranges counts the destinations in each range. A range that has had a pod counts one more, and so stays.
	ranges    map[mesh.Range]int
	podRanges map[mesh.Range]bool
	clusters  []string // of pods

	selections []*meshSelection       // by slot; nil if it is free
	watchers   map[meshTopic][]uint32 // slots
	topics     quota
}

func newMeshIndex(table *feed.Table[[]byte], ending <-chan struct{}) *meshIndex {
	return &meshIndex{
		table: table, ending: ending, records: map[string]*meshRecord{},
		first: map[meshTopic]*meshRecord{}, further: map[meshTopic][]*meshRecord{},
		ranges: map[mesh.Range]int{}, podRanges: map[mesh.Range]bool{},
		watchers: map[meshTopic][]uint32{}, topics: newQuota(maxMeshTopics, maxPlaceMeshTopics),
	}
}

func (x *meshIndex) follow() {
	for version := uint64(0); ; {
		u, changed := x.table.Since(version)
		if u.Version != version {
			version = u.Version
			x.apply(u)
		}
		select {
		case <-changed:
		case <-x.ending:
			return
		}
	}
}

// apply takes in changes of the table, all at once.
func (x *meshIndex) apply(u feed.Update[[]byte]) {
	versions := map[string]*meshVersion{}
	for key, value := range u.Put {
		if _, isPod := mesh.ParsePodKey(key); !isPod {
			versions[key] = newMeshVersion(key, value)
		}
	}
	x.mu.Lock()
	defer x.mu.Unlock()
	if x.loaded = true; u.Full {
		// The update does not say which pods are gone.
		for _, s := range x.selections {
			if s != nil {
				s.lose()
			}
		}
		for key := range x.records {
			if versions[key] == nil && !mesh.IsMark(key) {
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

func (x *meshIndex) podChanged(key string, at mesh.PodAddress) {
	if !slices.Contains(x.clusters, at.Cluster) {
		x.clusters = append(x.clusters, at.Cluster)
	}
	if p := mesh.RangeOf(at.IP, ""); !x.podRanges[p] {
		x.podRanges[p] = true
		x.countRange(p, 1)
	}
	for _, slot := range x.watchers[meshTopicOf(mesh.AddressTopic(at.IP))] {
		if s := x.selections[slot]; s.origin.seesPodsOf(at.Cluster) {
			s.markPod(key)
		}
	}
}

func (x *meshIndex) countRange(p mesh.Range, n int) {
	key, before := p.Key(), x.ranges[p]
	if x.ranges[p] += n; before == 0 {
		x.set(key, newMeshVersion(key, []byte("{}")))
	} else if x.ranges[p] == 0 {
		delete(x.ranges, p)
		x.set(key, nil)
	}
}

// set replaces or, with nil, removes a resource, and marks it for the streams that had it or need it.
func (x *meshIndex) set(key string, next *meshVersion) {
	r := x.records[key]
	if r == nil {
		r = &meshRecord{key: key}
	}
	old := r.current
	if r.current, x.records[key] = next, r; next == nil {
		delete(x.records, key)
	}
	for _, t := range old.allTopics() {
		for _, slot := range x.watchers[t] {
			x.selections[slot].mark(key, old)
		}
	}
	for _, t := range old.allTopics() {
		if hasTopic(next.allTopics(), t) {
			continue
		}
		x.unlist(t, r)
		for _, slot := range x.watchers[t] {
			if s := x.selections[slot]; s.due[key] == nil && !s.selects(next) {
				delete(s.due, key) // it came and went unseen
			}
		}
	}
	for _, t := range next.allTopics() {
		if hasTopic(old.allTopics(), t) {
			continue
		}
		for _, slot := range x.watchers[t] {
			x.selections[slot].mark(key, nil)
		}
		x.list(t, r)
	}
	if next != nil {
		for _, p := range next.ranges {
			x.countRange(p, 1)
		}
	}
	if old != nil {
		for _, p := range old.ranges {
			x.countRange(p, -1)
		}
	}
}

func (v *meshVersion) allTopics() []meshTopic {
	if v == nil {
		return nil
	}
	return v.topics
}

func hasTopic(sorted []meshTopic, t meshTopic) bool {
	_, found := slices.BinarySearch(sorted, t)
	return found
}

func (x *meshIndex) list(t meshTopic, r *meshRecord) {
	if x.first[t] == nil {
		x.first[t] = r
	} else {
		x.further[t] = append(x.further[t], r)
	}
}

func (x *meshIndex) unlist(t meshTopic, r *meshRecord) {
	further := x.further[t]
	if len(further) == 0 {
		delete(x.first, t)
		return
	}
	if x.first[t] == r {
		x.first[t], r = further[0], further[0]
	}
	removeListed(x.further, t, r)
}

// removeListed removes a value from the unordered list of a topic, which must have it.
func removeListed[V comparable](lists map[meshTopic][]V, t meshTopic, v V) {
	list := lists[t]
	last := len(list) - 1
	list[slices.Index(list, v)] = list[last]
	if lists[t] = slices.Delete(list, last, last+1); last == 0 {
		delete(lists, t)
	} else if last < cap(list)/4 {
		lists[t] = slices.Clone(lists[t])
	}
}

// each calls f for the records of a topic.
func (x *meshIndex) each(t meshTopic, f func(*meshRecord)) {
	if r := x.first[t]; r != nil {
		f(r)
		for _, r := range x.further[t] {
			f(r)
		}
	}
}
