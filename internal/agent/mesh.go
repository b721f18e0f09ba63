package agent

import (
	"encoding/json"
	"log/slog"
	"reflect"
	"sync"

	"github.com/chancery-project/chancery/api/chanceryv1"
	"github.com/chancery-project/chancery/internal/mesh"
)

// meshTable receives the mesh's destinations from servers. It subscribes only once a proxy asks for them, and keeps
// the last ones while no server answers.
type meshTable struct {
	logger *slog.Logger
	table  mesh.Table
	once   sync.Once
	wanted chan struct{} // closed by Follow

	mu      sync.Mutex                // guards the rest
	pending map[string]*mesh.Resource // of an incomplete update; nil for a removal
	pods    map[string]*mesh.Resource // those in pending by their JSON, which the pods of a workload share
	reset   bool                      // pending replaces the table
}

func newMeshTable(logger *slog.Logger) *meshTable {
	t := &meshTable{logger: logger, wanted: make(chan struct{})}
	t.begin(false)
	return t
}

// begin starts an update.
func (t *meshTable) begin(reset bool) {
	t.pending, t.pods, t.reset = map[string]*mesh.Resource{}, map[string]*mesh.Resource{}, reset
}

// Follow returns the table, and subscribes to it.
func (t *meshTable) Follow() *mesh.Table {
	t.once.Do(func() { close(t.wanted) })
	return &t.table
}

// Wanted implements client.Mesh.
func (t *meshTable) Wanted() <-chan struct{} { return t.wanted }

// Take implements client.Mesh.
func (t *meshTable) Take(changes []*chanceryv1.MeshChange) {
	t.mu.Lock()
	defer t.mu.Unlock()
	for _, c := range changes {
		switch {
		case c.GetRestart():
			t.begin(true)
		case c.GetComplete():
			t.commit()
		case len(c.GetValue()) == 0:
			t.pending[c.GetKey()] = nil
		case t.pods[string(c.GetValue())] != nil:
			t.pending[c.GetKey()] = t.pods[string(c.GetValue())]
		default:
			r := new(mesh.Resource)
			if err := json.Unmarshal(c.GetValue(), r); err != nil {
				t.logger.Warn("a server sent an invalid destination; keeping the previous one", "name", c.GetKey(),
					"reason", err.Error())
				r, _ = t.table.Get(c.GetKey())
			} else if r.Pod != nil {
				t.pods[string(c.GetValue())] = r
			}
			t.pending[c.GetKey()] = r
		}
	}
}

// commit applies what differs, so that a new server with the same data changes nothing for proxies.
func (t *meshTable) commit() {
	var removed []string
	if t.reset {
		all, _ := t.table.Since(0)
		for key := range all.Put {
			if _, ok := t.pending[key]; !ok {
				removed = append(removed, key)
			}
		}
	}
	for key, r := range t.pending {
		current, _ := t.table.Get(key)
		if r == nil && current != nil {
			removed = append(removed, key)
		}
		if r == nil || reflect.DeepEqual(current, r) {
			delete(t.pending, key)
		}
	}
	t.table.Apply(t.pending, removed)
	t.begin(false)
}
