package agents

import (
	"sync"
	"time"

	"github.com/chancery-project/chancery/api/chanceryv1"
	"github.com/chancery-project/chancery/internal/feed"
)

// meshTables is the resource type for the mesh's destinations. It gives each stream the table of its cluster.
type meshTables struct {
	all     *feed.Table[[]byte]                                    // Config.Mesh
	tableOf func(cluster string, machine bool) *feed.Table[[]byte] // Config.MeshIn
	ending  <-chan struct{}

	mu      sync.Mutex // guards indexes
	indexes map[*feed.Table[[]byte]]*meshIndex
}

func (*meshTables) check(m *chanceryv1.SyncRequest) error { return checkInterest(m.GetMeshInterest()) }

func (t *meshTables) open(s *stream, wake func()) subscriber {
	switch {
	case t.tableOf == nil:
		return t.with(t.all).open(s, wake)
	case s.machine == nil:
		return t.with(t.tableOf(s.origin.Cluster, false)).open(s, wake)
	}
	m := meshType{}.open(s, wake).(*meshStream)
	m.choose = func() meshType { return t.with(t.tableOf(*s.policies.machine.cluster.Load(), true)) }
	return m
}

// with returns a table, which may be nil, with its index.
func (t *meshTables) with(table *feed.Table[[]byte]) meshType {
	if table == nil {
		return meshType{}
	}
	t.mu.Lock()
	defer t.mu.Unlock()
	if t.indexes == nil {
		t.indexes = map[*feed.Table[[]byte]]*meshIndex{}
	}
	if t.indexes[table] == nil {
		t.indexes[table] = newMeshIndex(table, t.ending)
	}
	return meshType{table, t.indexes[table]}
}

// usage returns how much of its quota of topics the fullest table uses.
func (t *meshTables) usage() (used, limit int64) {
	t.mu.Lock()
	defer t.mu.Unlock()
	for _, x := range t.indexes {
		own, _ := x.usage()
		used = max(used, own)
	}
	return used, maxMeshTopics
}

// bindAgain is how often the table of a machine is requested until there is one.
const bindAgain = time.Second

// bind gives an admitted machine's stream its table, and reports whether there is one. The caller holds mu.
func (s *meshStream) bind() bool {
	if s.meshType = s.choose(); s.table == nil {
		if s.retry == nil {
			s.retry = time.AfterFunc(bindAgain, s.wake)
		}
		s.retry.Reset(bindAgain)
		return false
	}
	if s.choose = nil; s.wantsAll {
		go s.followAll()
		return true
	}
	s.selection = s.index.open(s.place, s.origin, s.wake)
	s.index.mu.Lock()
	defer s.index.mu.Unlock()
	s.selection.lose() // its topics were not kept
	return true
}
