package agent

import (
	"encoding/json"
	"fmt"
	"log/slog"
	"reflect"
	"sync"

	"github.com/chancery-project/chancery/api/chanceryv1"
	"github.com/chancery-project/chancery/api/mesh"
	"github.com/chancery-project/chancery/internal/notify"
)

// maxMeshValue is the size of the largest resource that a server sends.
const maxMeshValue = 4 << 20

// meshTable receives the mesh's destinations from servers. It subscribes only to those that proxies ask for, and keeps
// the last ones while no server answers.
type meshTable struct {
	logger *slog.Logger
	table  mesh.Table
	topics meshTopics
	once   sync.Once
	wanted chan struct{} // closed by Subscribe

	mu       sync.Mutex // guards the rest
	session  meshSession
	serial   uint64              // of the last interest
	answered map[mesh.Topic]bool // the topics that the table covers, if it is partial
	values   map[string][]byte   // the JSON of its resources then, for patches and digests

	pending  map[string]*mesh.Resource // of an incomplete update; nil for a removal
	received map[string][]byte         // their JSON
	broken   error                     // why it cannot be applied
	pods     map[string]*mesh.Resource // those in pending by their JSON, which the pods of a workload share
	reset    bool                      // pending replaces the table
}

func newMeshTable(logger *slog.Logger) *meshTable {
	t := &meshTable{logger: logger, wanted: make(chan struct{}), values: map[string][]byte{}}
	t.begin(false)
	return t
}

// begin starts an update.
func (t *meshTable) begin(reset bool) {
	t.pending = map[string]*mesh.Resource{}
	t.pods = map[string]*mesh.Resource{}
	t.reset = reset
	t.received = map[string][]byte{}
	t.broken = nil
}

// Subscribe returns the table, and subscribes to it.
func (t *meshTable) Subscribe() *mesh.Table {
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
			t.session = meshSession{whole: true}
			t.begin(true)
		case c.GetLost():
			t.session = meshSession{lost: true}
			t.begin(false)
		case c.GetComplete():
			t.complete(c)
		case len(c.GetPatch()) > 0:
			if value, err := notify.Patch(t.values[c.GetKey()], c.GetPatch(), maxMeshValue); err != nil {
				t.broken = fmt.Errorf("%s: %w", c.GetKey(), err)
			} else {
				t.put(c.GetKey(), value)
			}
		default:
			t.put(c.GetKey(), c.GetValue())
		}
	}
}

// put adds a resource to the pending update or, without a value, its removal.
func (t *meshTable) put(key string, value []byte) {
	if !t.session.whole {
		t.received[key] = value
	}
	r := t.pods[string(value)]
	if r == nil && len(value) > 0 {
		r = new(mesh.Resource)
		if err := json.Unmarshal(value, r); err != nil {
			t.logger.Warn("a server sent an invalid destination; keeping the previous one", "name", key,
				"reason", err.Error())
			r, _ = t.table.Get(key)
		} else if r.Pod != nil {
			t.pods[string(value)] = r
		}
	}
	t.pending[key] = r
}

// complete ends the pending update.
func (t *meshTable) complete(c *chanceryv1.MeshChange) {
	defer t.begin(false)
	s := &t.session
	answer := s.asked != nil && c.GetAnswers() == s.asked.GetSerial()
	switch {
	case s.lost && !answer: // sent before the restart
		return
	case t.broken != nil:
		t.logger.Warn("a server sent an invalid change of a destination; subscribing again", "reason", t.broken.Error())
		t.session = meshSession{lost: true}
		return
	case answer:
		t.applyAnswer(c.GetKept())
	}
	if t.reset {
		t.values = map[string][]byte{}
	}
	for key, value := range t.received {
		t.values[key] = value
		if len(value) == 0 {
			delete(t.values, key)
		}
	}
	t.commit()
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
}
