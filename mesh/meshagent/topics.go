package meshagent

import (
	"cmp"
	"maps"
	"slices"
	"sync"
	"time"

	"github.com/chancery-project/chancery/internal/notify"
	"github.com/chancery-project/chancery/mesh"
)

// A topic stays subscribed for a while after its last use, so that it also works while no server answers.
const (
	keepAddress = time.Hour
	// keepOtherTopic lets a proxy restart.
	keepOtherTopic = 10 * time.Minute
	maxIdleTopics  = 4096
)

// meshTopics holds the topics that the agent's proxies use, or have used lately. The zero value is ready, and it is
// safe for concurrent use.
type meshTopics struct {
	changed notify.Signal

	mu     sync.Mutex // guards the rest
	topics map[mesh.Topic]topicUse
	idle   int // topics without users
	swept  time.Time
}

type topicUse struct {
	users int
	// For a topic without users: the namespace of the last one, and when it left.
	namespace string
	since     time.Time
}

// Subscribe adds a user of a topic. A new topic signals a change.
func (m *meshTopics) Subscribe(t mesh.Topic) {
	m.mu.Lock()
	defer m.mu.Unlock()
	if m.topics == nil {
		m.topics = map[mesh.Topic]topicUse{}
	}
	use, known := m.topics[t]
	m.topics[t] = (topicUse{users: use.users + 1})
	if !known {
		m.changed.Notify()
	} else if use.users == 0 {
		m.idle--
	}
}

// Release removes a user of a topic, which is a proxy in the given namespace. A topic without users stays subscribed
// until expire or trim drops it.
func (m *meshTopics) Release(t mesh.Topic, namespace string) {
	m.mu.Lock()
	defer m.mu.Unlock()
	users := m.topics[t].users - 1
	m.topics[t] = (topicUse{users, namespace, time.Now()})
	if users > 0 {
		return
	}
	m.idle++
	if m.idle > maxIdleTopics {
		m.trim()
	}
}

// trim drops the oldest idle topics of the namespaces that have the most.
func (m *meshTopics) trim() {
	byNamespace := map[string][]mesh.Topic{}
	for t, use := range m.topics {
		if use.users == 0 {
			byNamespace[use.namespace] = append(byNamespace[use.namespace], t)
		}
	}
	lists := slices.SortedFunc(maps.Values(byNamespace), func(a, b []mesh.Topic) int {
		return cmp.Compare(len(a), len(b))
	})
	// Trimming to below the limit spares the next calls this work. Each namespace gets an equal share of the room, and
	// the smallest come first, so that the others can use what they leave.
	room := maxIdleTopics * 7 / 8
	for i, list := range lists {
		slices.SortFunc(list, func(a, b mesh.Topic) int { return m.topics[b].since.Compare(m.topics[a].since) })
		keep := min(len(list), room/(len(lists)-i))
		for _, t := range list[keep:] {
			m.drop(t)
		}
		room -= keep
	}
}

func (m *meshTopics) drop(t mesh.Topic) {
	delete(m.topics, t)
	m.idle--
	m.changed.Notify()
}

// expire drops the topics that have been idle for too long. It does the work at most once a minute.
func (m *meshTopics) expire(now time.Time) {
	m.mu.Lock()
	defer m.mu.Unlock()
	if now.Sub(m.swept) < time.Minute {
		return
	}
	m.swept = now
	for t, use := range m.topics {
		keep := keepOtherTopic
		if _, ok := t.Address(); ok {
			keep = keepAddress
		}
		if use.users == 0 && now.Sub(use.since) > keep {
			m.drop(t)
		}
	}
}

// compare returns how the topics differ from a set, and a channel that is closed when they change.
func (m *meshTopics) compare(with map[mesh.Topic]bool) (add, remove [][]byte, changed <-chan struct{}) {
	m.mu.Lock()
	defer m.mu.Unlock()
	for t := range m.topics {
		if !with[t] {
			add = append(add, []byte(t))
		}
	}
	for t := range with {
		if _, ok := m.topics[t]; !ok {
			remove = append(remove, []byte(t))
		}
	}
	return add, remove, m.changed.Next()
}

// usage returns the number of topics, and the limit beyond which the agent gets the whole mesh.
func (m *meshTopics) usage() (used, limit int64) {
	m.mu.Lock()
	defer m.mu.Unlock()
	return int64(len(m.topics)), mesh.MaxTopics
}
