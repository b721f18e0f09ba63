// Package meshtable decides which of the mesh's resources each agent is sent over its Sync stream, and encodes them.
//
// The resources are in a table: destinations, pods, the zones of nodes and the settings. An agent either gets the whole
// table, or subscribes to topics (see mesh.Topic) and gets only the resources that those select. A subscription by
// topic works like this:
//
//  1. The agent starts it with an Interest that has Restart set, with its topics and the digests of the resources that
//     it still has from an earlier stream.
//  2. The server answers each Interest with the resources that the agent now needs or must drop. A "complete" marker
//     with the interest's serial ends the answer. The agent waits for it before it sends another Interest.
//  3. When a selected resource changes, the server sends the new value or a patch, and a "complete" marker.
//  4. If the server no longer knows what the agent has, it drops the topics and sends a "lost" marker. The agent then
//     starts again at step 1.
//
// Locks are taken in this order: a Stream's, an index's, the one that Agent.Wake takes, and the Server's. So Open may
// be called with the lock of Wake held.
package meshtable

import (
	"context"
	"maps"
	"slices"
	"sync"

	"github.com/chancery-project/chancery/internal/collect"
	"github.com/chancery-project/chancery/internal/notify"
)

// Table holds the JSON of the mesh's resources by key.
type Table = notify.Table[[]byte]

// Server holds what the streams share: one index for each table. Its methods are safe for concurrent use.
type Server struct {
	// Done stops the goroutines that keep the indexes up to date, when it is closed.
	Done <-chan struct{}

	mu      sync.Mutex // guards indexes
	indexes map[*Table]*index
}

// Agent describes the agent at the other end of a stream.
type Agent struct {
	// QuotaKey is the same for the streams that share a quota of topics.
	QuotaKey string
	// Cluster and Node say where the agent runs. They are empty if that is unknown, and for a machine.
	Cluster, Node string
	// Wake is called whenever Stream.Parts may return something.
	Wake func()
	// Admitted reports whether the agent may read the mesh at present. The caller calls Stream.Parts again when that
	// changes. If Admitted is nil, the agent always may.
	Admitted func() bool
}

// Open returns a stream that serves a table. If the table is nil, the stream sends nothing.
func (s *Server) Open(a Agent, table *Table) *Stream {
	ctx, cancel := context.WithCancel(context.Background())
	return &Stream{agent: a, index: s.indexOf(table), ctx: ctx, cancel: cancel}
}

// OpenLater is Open for an agent whose table is not known yet. Once the agent has subscribed and is admitted, the
// stream calls find until that returns a table.
func (s *Server) OpenLater(a Agent, find func() *Table) *Stream {
	stream := s.Open(a, nil)
	stream.findIndex = func() *index { return s.indexOf(find()) }
	return stream
}

// indexOf returns the index of a table, or nil if the table is nil.
func (s *Server) indexOf(table *Table) *index {
	if table == nil {
		return nil
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.indexes[table] == nil {
		s.indexes = collect.Put(s.indexes, table, newIndex(table, s.Done))
	}
	return s.indexes[table]
}

// allIndexes returns a copy, because an index must not be locked while mu is held.
func (s *Server) allIndexes() []*index {
	s.mu.Lock()
	defer s.mu.Unlock()
	return slices.Collect(maps.Values(s.indexes))
}

// Usage returns how much of its quota of topics the fullest table uses.
func (s *Server) Usage() (used, limit int64) {
	for _, x := range s.allIndexes() {
		x.mu.Lock()
		used = max(used, int64(x.quota.Used))
		x.mu.Unlock()
	}
	return used, maxAllTopics
}

// seesPodsOf reports whether the agent gets the pods of a cluster. An agent that authenticates with a certificate may
// have no known cluster, and then gets those of all.
func (a *Agent) seesPodsOf(cluster string) bool {
	return cluster == "" || a.Cluster == "" || cluster == a.Cluster
}
