package agents

import (
	"slices"

	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"
	"google.golang.org/protobuf/encoding/protowire"

	"github.com/chancery-project/chancery/api/chanceryv1"
	"github.com/chancery-project/chancery/internal/mesh"
)

// A topic takes 12 to 70 bytes. A stream that would exceed a quota gets all resources instead, which needs no topics.
const (
	// freeMeshTopics of each stream count towards no quota, so that no caller can take them from the others.
	freeMeshTopics     = 1024
	maxMeshTopics      = 1 << 20
	maxPlaceMeshTopics = 2 * mesh.MaxTopics
)

func checkInterest(in *chanceryv1.MeshInterest) error {
	if n := max(len(in.GetAdd()), len(in.GetRemove())); n > mesh.MaxTopics {
		return status.Errorf(codes.InvalidArgument, "%d mesh topics; the limit is %d", n, mesh.MaxTopics)
	}
	for _, t := range slices.Concat(in.GetAdd(), in.GetRemove()) {
		if !mesh.Topic(t).Valid() {
			return status.Errorf(codes.InvalidArgument, "a mesh topic has %d bytes; expected 4, 8 or 16", len(t))
		}
	}
	if n := len(in.GetHeld()); n%mesh.DigestSize != 0 || n > mesh.MaxHeld*mesh.DigestSize {
		return status.Errorf(codes.InvalidArgument, "mesh digests have %d bytes; expected at most %d of %d bytes each",
			n, mesh.MaxHeld, mesh.DigestSize)
	}
	return nil
}

// meshSelection is the subscription of one stream. It does not record what the agent has: that is the current version
// of each resource of its topics, except for those that are due. The index's mutex guards it.
type meshSelection struct {
	index  *meshIndex
	slot   uint32
	place  string
	origin Origin
	wake   func()

	topics []meshTopic // sorted; empty unless the agent has started its subscription
	// due holds the resources that may differ at the agent, with the version that it has, or nil.
	due     map[string]*meshVersion
	duePods map[string]bool
	lost    bool // the agent must be told to restart its subscription

	// The answer that is still to be sent.
	serial    uint64
	restarted bool
	kept      []byte
}

func (x *meshIndex) open(place string, origin Origin, wake func()) *meshSelection {
	x.start.Do(func() { go x.follow() })
	x.mu.Lock()
	defer x.mu.Unlock()
	slot := slices.Index(x.selections, nil)
	if slot < 0 {
		slot, x.selections = len(x.selections), append(x.selections, nil)
	}
	x.selections[slot] = &meshSelection{index: x, slot: uint32(slot), place: place, origin: origin, wake: wake}
	return x.selections[slot]
}

// usage returns how much of the shared quota is in use.
func (x *meshIndex) usage() (used, limit int64) {
	x.mu.Lock()
	defer x.mu.Unlock()
	return int64(x.topics.used), int64(x.topics.limit)
}

func (s *meshSelection) close() {
	s.index.mu.Lock()
	defer s.index.mu.Unlock()
	s.clear()
	s.index.selections[s.slot] = nil
}

func (s *meshSelection) clear() {
	s.watch(nil)
	s.due, s.duePods, s.lost, s.serial, s.restarted, s.kept = nil, nil, false, 0, false, nil
}

func (s *meshSelection) lose() {
	s.clear()
	s.lost = true
	s.wake()
}

// mark makes a resource due, unless it is already.
func (s *meshSelection) mark(key string, has *meshVersion) {
	if _, marked := s.due[key]; marked {
		return
	}
	if s.due == nil {
		s.due = map[string]*meshVersion{}
		s.wake()
	}
	s.due[key] = has
}

func (s *meshSelection) markPod(key string) {
	if s.duePods == nil {
		s.duePods = map[string]bool{}
		s.wake()
	}
	s.duePods[key] = true
}

// selects reports whether one of the topics selects a resource, which may be nil.
func (s *meshSelection) selects(v *meshVersion) bool {
	few, many := v.allTopics(), s.topics
	if len(few) > len(many) {
		few, many = many, few
	}
	return slices.ContainsFunc(few, func(t meshTopic) bool { return hasTopic(many, t) })
}

// chargedTopics leaves out the free ones, and that of the zone.
func chargedTopics(topics []meshTopic) int { return max(len(topics)-freeMeshTopics-1, 0) }

// watch replaces the topics.
func (s *meshSelection) watch(next []meshTopic) {
	x, old := s.index, s.topics
	x.topics.add(s.place, chargedTopics(next)-chargedTopics(old))
	for s.topics = next; len(old)+len(next) > 0; {
		switch {
		case len(next) == 0 || len(old) > 0 && old[0] < next[0]:
			removeListed(x.watchers, old[0], s.slot)
			old = old[1:]
		case len(old) == 0 || next[0] < old[0]:
			x.watchers[next[0]], next = append(x.watchers[next[0]], s.slot), next[1:]
		default:
			old, next = old[1:], next[1:]
		}
	}
}

func sortedTopics(all [][]byte, more ...meshTopic) []meshTopic {
	for _, t := range all {
		more = append(more, meshTopicOf(mesh.Topic(t)))
	}
	slices.Sort(more)
	return slices.Compact(more)
}

// update applies an interest that has passed checkInterest. It returns false if that exceeds a limit.
func (s *meshSelection) update(in *chanceryv1.MeshInterest) bool {
	x, add, remove := s.index, sortedTopics(in.GetAdd()), sortedTopics(in.GetRemove())
	x.mu.Lock()
	defer x.mu.Unlock()
	switch {
	case !x.loaded: // the agent is asked again then, so that no request is kept meanwhile
		return true
	case in.GetRestart():
		s.clear()
		add = append(add, everyAgent, zoneTopic(mesh.ZoneKey(s.origin.Node)))
	case len(s.topics) == 0: // it has crossed the marker that asks for a restart
		return true
	case s.serial != 0: // an agent that does not read must not make more and more resources due
		s.lose()
		return true
	}
	next := slices.DeleteFunc(slices.Concat(s.topics, add), func(t meshTopic) bool { return hasTopic(remove, t) })
	slices.Sort(next)
	next = slices.Compact(next)
	if len(next) > mesh.MaxTopics+2 || chargedTopics(next)-chargedTopics(s.topics) > x.topics.available(s.place) {
		return false
	}
	for _, t := range slices.Concat(add, remove) {
		x.each(t, func(r *meshRecord) {
			if _, marked := s.due[r.key]; !marked && s.selects(r.current) {
				s.mark(r.key, r.current)
			} else {
				s.mark(r.key, nil)
			}
		})
	}
	s.eachPod(in.GetRemove(), s.markPod)
	s.eachPod(in.GetAdd(), func(key string) {
		if _, exists := x.table.Get(key); exists {
			s.markPod(key)
		}
	})
	s.watch(next)
	if s.serial, s.restarted = max(in.GetSerial(), 1), in.GetRestart(); s.restarted {
		s.resume(in.GetHeld())
	}
	s.wake()
	return true
}

// eachPod calls f with the keys that the pods of address topics can have.
func (s *meshSelection) eachPod(topics [][]byte, f func(key string)) {
	clusters := s.index.clusters
	if s.origin.Cluster != "" {
		clusters = []string{"", s.origin.Cluster}
	}
	for _, t := range topics {
		if ip, ok := mesh.Topic(t).Address(); ok {
			for _, cluster := range clusters {
				f(mesh.PodAddress{Cluster: cluster, IP: ip}.Key())
			}
		}
	}
}

// resume spares the agent the due resources that it has.
func (s *meshSelection) resume(digests []byte) {
	n := len(digests) / mesh.DigestSize
	if n == 0 {
		return
	}
	held := make(map[mesh.Digest]int, n)
	for i := range n {
		held[mesh.Digest(digests[i*mesh.DigestSize:])] = i
	}
	s.kept = make([]byte, (n+7)/8)
	keep := func(d mesh.Digest) bool {
		i, ok := held[d]
		if ok {
			s.kept[i/8] |= 1 << (i % 8)
		}
		return ok
	}
	for key := range s.due {
		if keep(s.index.records[key].current.digest) {
			delete(s.due, key)
		}
	}
	for key := range s.duePods {
		if value, ok := s.index.table.Get(key); ok && keep(mesh.DigestOf(key, value)) {
			delete(s.duePods, key)
		}
	}
}

// meshStep takes the agent from one version of a resource to another. Either may be nil.
type meshStep struct {
	key      string
	from, to *meshVersion
}

func (c meshStep) item() meshItem {
	if c.to == nil {
		return meshItem{key: c.key}
	}
	if c.from != nil {
		if patch := c.to.patchFrom(c.from); len(patch) < len(c.to.value) {
			return meshItem{key: c.key, value: patch, field: fieldMeshPatch}
		}
	}
	return meshItem{key: c.key, value: c.to.value}
}

// take returns what is due, as one update.
func (s *meshSelection) take() []meshItem {
	steps, items, end := s.takeLocked()
	if end.field == 0 {
		return nil
	}
	items = slices.Grow(items, len(steps)+1)
	for _, step := range steps { // without the lock, because a patch takes time
		items = append(items, step.item())
	}
	return append(items, end)
}

func (s *meshSelection) takeLocked() (steps []meshStep, items []meshItem, end meshItem) {
	x := s.index
	x.mu.Lock()
	defer x.mu.Unlock()
	if s.lost {
		s.lost = false
		return nil, nil, meshItem{field: fieldMeshLost}
	}
	for key, from := range s.due {
		step := meshStep{key: key, from: from}
		if r := x.records[key]; r != nil && s.selects(r.current) {
			step.to = r.current
		}
		if step.to != from && (from == nil || step.to == nil || from.digest != step.to.digest) {
			steps = append(steps, step)
		}
	}
	for key := range s.duePods {
		item := meshItem{key: key}
		if at, _ := mesh.ParsePodKey(key); hasTopic(s.topics, meshTopicOf(mesh.AddressTopic(at.IP))) {
			item.value, _ = x.table.Get(key)
		}
		items = append(items, item)
	}
	if s.restarted {
		items = append(items, nodeItems(s.origin)...)
	}
	if len(steps)+len(items) > 0 || s.serial != 0 {
		end.field = fieldMeshComplete
	}
	if s.serial != 0 {
		end.value = protowire.AppendVarint(protowire.AppendTag(nil, fieldMeshAnswers, protowire.VarintType), s.serial)
	}
	if s.kept != nil {
		end.value = protowire.AppendBytes(protowire.AppendTag(end.value, fieldMeshKept, protowire.BytesType), s.kept)
	}
	s.due, s.duePods, s.serial, s.restarted, s.kept = nil, nil, 0, false, nil
	return steps, items, end
}
