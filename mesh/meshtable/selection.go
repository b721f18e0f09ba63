package meshtable

import (
	"slices"

	"github.com/chancery-project/chancery/mesh"
)

// selection is the state of an agent that subscribes by topic. The index's mutex guards it. The methods close, apply
// and takeChanges take that mutex; the others need it held.
//
// To save memory, a selection does not list what the agent has. The agent has the current version of each resource that
// its topics select, and no other resource. Only the exceptions are recorded, as dirty, until they are sent.
type selection struct {
	index *index
	slot  uint32 // position in index.selections
	agent *Agent

	topics []topicID // sorted; empty until an interest with Restart arrives
	// dirty maps the key of each exception to the version that the agent has, or to nil if it has none.
	dirty map[string]*version
	// dirtyPods holds the keys of the pods to send or remove. Pods are small, so they are never patched.
	dirtyPods map[string]bool
	// needsRestart is set while the agent has yet to be sent the "lost" marker.
	needsRestart bool
	answer       answer
}

// answer is what the agent has yet to be told about its last interest. It is zero if that has been answered.
type answer struct {
	serial  uint64 // of the interest
	restart bool   // the interest had Restart set
	kept    []byte // a bit for each digest in Interest.Held, set if that version is current
}

// newSelection adds a selection without topics. The first one starts the goroutine that fills the index.
func (x *index) newSelection(a *Agent) *selection {
	x.start.Do(func() { go x.watchTable() })
	x.mu.Lock()
	defer x.mu.Unlock()
	slot := slices.Index(x.selections, nil)
	if slot < 0 {
		slot = len(x.selections)
		x.selections = append(x.selections, nil)
	}
	x.selections[slot] = &selection{index: x, slot: uint32(slot), agent: a}
	return x.selections[slot]
}

// close removes the selection from its index.
func (s *selection) close() {
	s.index.mu.Lock()
	defer s.index.mu.Unlock()
	s.reset()
	s.index.selections[s.slot] = nil
}

// reset drops the topics and everything that is waiting to be sent.
func (s *selection) reset() {
	s.setTopics(nil)
	s.dirty = nil
	s.dirtyPods = nil
	s.needsRestart = false
	s.answer = answer{}
}

// requestRestart stops tracking what the agent has, and tells it to start its subscription again.
func (s *selection) requestRestart() {
	s.reset()
	s.needsRestart = true
	s.agent.Wake()
}

// markDirty records that the agent has this version of a resource, or none if it is nil, and may need another. If the
// resource is dirty already, nothing has been sent since it was marked, so the version recorded then still holds.
func (s *selection) markDirty(key string, agentHas *version) {
	if _, already := s.dirty[key]; already {
		return
	}
	if s.dirty == nil {
		s.dirty = map[string]*version{}
		s.agent.Wake()
	}
	s.dirty[key] = agentHas
}

func (s *selection) markPodDirty(key string) {
	if s.dirtyPods == nil {
		s.dirtyPods = map[string]bool{}
		s.agent.Wake()
	}
	s.dirtyPods[key] = true
}

// selects reports whether one of the agent's topics selects a version. It is false for nil.
func (s *selection) selects(v *version) bool {
	few := topicsOf(v)
	many := s.topics
	if len(few) > len(many) {
		few, many = many, few
	}
	return slices.ContainsFunc(few, func(t topicID) bool { return hasTopic(many, t) })
}

// setTopics replaces the topics with a sorted list, and updates the quota and the index's lists of subscribers.
func (s *selection) setTopics(next []topicID) {
	x := s.index
	old := s.topics
	x.quota.Add(s.agent.QuotaKey, quotaCost(next)-quotaCost(old))
	s.topics = next
	for len(old)+len(next) > 0 {
		switch {
		case len(next) == 0 || (len(old) > 0 && old[0] < next[0]): // removed
			removeFromList(x.subscribers, old[0], s.slot)
			old = old[1:]
		case len(old) == 0 || next[0] < old[0]: // added
			x.subscribers[next[0]] = append(x.subscribers[next[0]], s.slot)
			next = next[1:]
		default:
			old = old[1:]
			next = next[1:]
		}
	}
}

// apply changes the topics as an interest asks, and prepares the answer. It returns false if the new topics would
// exceed a limit.
func (s *selection) apply(in *Interest) bool {
	x := s.index
	add := sortedIDs(in.Add)
	remove := sortedIDs(in.Remove)
	x.mu.Lock()
	defer x.mu.Unlock()
	switch {
	case !x.loaded:
		// The index asks every agent to restart once it has read the table, so the interest need not be kept.
		return true
	case in.Restart:
		s.reset()
		add = append(add, everyAgent, zoneTopic(mesh.ZoneKey(s.agent.Node)))
	case len(s.topics) == 0:
		// The agent sent this interest before it received the "lost" marker. Its restart will have all its topics.
		return true
	case s.answer.serial != 0:
		// The agent did not wait for the last answer. One that never reads could otherwise grow dirty without bound.
		s.requestRestart()
		return true
	}
	next := slices.DeleteFunc(slices.Concat(s.topics, add), func(t topicID) bool { return hasTopic(remove, t) })
	slices.Sort(next)
	next = slices.Compact(next)
	const implicit = 2 // the topics that a restart adds
	extraCost := quotaCost(next) - quotaCost(s.topics)
	if len(next) > mesh.MaxTopics+implicit || extraCost > x.quota.Available(s.agent.QuotaKey) {
		return false
	}
	s.markResourcesOf(slices.Concat(add, remove))
	s.eachPodKey(in.Remove, s.markPodDirty)
	s.eachPodKey(in.Add, func(key string) {
		if _, exists := x.table.Get(key); exists {
			s.markPodDirty(key)
		}
	})
	s.setTopics(next)
	s.answer.serial = max(in.Serial, 1)
	s.answer.restart = in.Restart
	if in.Restart {
		s.skipHeld(in.Held)
	}
	s.agent.Wake()
	return true
}

// markResourcesOf marks the resources of some topics as dirty. It is called before those topics are added or removed,
// because the old topics tell which resources the agent has.
func (s *selection) markResourcesOf(topics []topicID) {
	for _, t := range topics {
		s.index.eachRecord(t, func(r *record) {
			if _, already := s.dirty[r.key]; already {
				return
			}
			if s.selects(r.current) {
				s.markDirty(r.key, r.current)
			} else {
				s.markDirty(r.key, nil)
			}
		})
	}
}

// eachPodKey calls f with each key that a pod at the address of one of the topics can have, in the clusters whose pods
// the agent gets. The pod need not exist. Topics that are not addresses are skipped.
func (s *selection) eachPodKey(topics [][]byte, f func(key string)) {
	clusters := s.index.podClusters
	if s.agent.Cluster != "" {
		clusters = []string{"", s.agent.Cluster}
	}
	for _, t := range topics {
		if ip, ok := mesh.Topic(t).Address(); ok {
			for _, cluster := range clusters {
				f(mesh.PodAddress{Cluster: cluster, IP: ip}.Key())
			}
		}
	}
}

// skipHeld takes the resources that a restarting agent already has in their current version out of the answer, and sets
// their bits in answer.kept instead.
func (s *selection) skipHeld(digests []byte) {
	n := len(digests) / mesh.DigestSize
	if n == 0 {
		return
	}
	position := make(map[mesh.Digest]int, n)
	for i := range n {
		position[mesh.Digest(digests[i*mesh.DigestSize:])] = i
	}
	s.answer.kept = make([]byte, (n+7)/8)
	keep := func(d mesh.Digest) bool {
		i, held := position[d]
		if held {
			s.answer.kept[i/8] |= 1 << (i % 8)
		}
		return held
	}
	for key := range s.dirty {
		if keep(s.index.records[key].current.digest) {
			delete(s.dirty, key)
		}
	}
	for key := range s.dirtyPods {
		if value, ok := s.index.table.Get(key); ok && keep(mesh.DigestOf(key, value)) {
			delete(s.dirtyPods, key)
		}
	}
}

// transition takes the agent from one version of a resource to another. from is nil if the agent does not have the
// resource, and to is nil if it must drop it.
type transition struct {
	key      string
	from, to *version
}

// change returns the removal, or the shorter of the patch and the new value.
func (t transition) change() change {
	if t.to == nil {
		return change{key: t.key}
	}
	if t.from != nil {
		if patch := t.to.patchFrom(t.from); len(patch) < len(t.to.value) {
			return change{key: t.key, value: patch, field: fieldPatch}
		}
	}
	return change{key: t.key, value: t.to.value}
}

// takeChanges returns the changes that bring the agent up to date, followed by a marker, or nil if there is nothing to
// send. From then on the selection assumes that the agent has them.
func (s *selection) takeChanges() []change {
	transitions, changes, marker := s.takeDirty()
	if marker.field == 0 {
		return nil
	}
	changes = slices.Grow(changes, len(transitions)+1)
	for _, t := range transitions { // without the index's mutex, because computing a patch takes time
		changes = append(changes, t.change())
	}
	return append(changes, marker)
}

// takeDirty is the part of takeChanges that takes the index's mutex. marker is zero if there is nothing to send.
func (s *selection) takeDirty() (transitions []transition, changes []change, marker change) {
	x := s.index
	x.mu.Lock()
	defer x.mu.Unlock()
	if s.needsRestart {
		s.needsRestart = false
		return nil, nil, change{field: fieldLost}
	}
	for key, from := range s.dirty {
		t := transition{key: key, from: from}
		if r := x.records[key]; r != nil && s.selects(r.current) {
			t.to = r.current
		}
		// Send nothing if the agent has this version already, or one with the same content.
		if t.to != from && (from == nil || t.to == nil || from.digest != t.to.digest) {
			transitions = append(transitions, t)
		}
	}
	for key := range s.dirtyPods {
		c := change{key: key}
		if at, _ := mesh.ParsePodKey(key); hasTopic(s.topics, idOf(mesh.AddressTopic(at.IP))) {
			c.value, _ = x.table.Get(key)
		}
		changes = append(changes, c)
	}
	if s.answer.restart {
		changes = appendNode(changes, s.agent.Node)
	}
	if len(transitions)+len(changes) > 0 || s.answer.serial != 0 {
		marker = completeMarker(s.answer.serial, s.answer.kept)
	}
	s.dirty = nil
	s.dirtyPods = nil
	s.answer = answer{}
	return transitions, changes, marker
}
