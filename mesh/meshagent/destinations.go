package meshagent

import (
	"encoding/json"
	"fmt"
	"log/slog"
	"reflect"
	"sync"

	"github.com/chancery-project/chancery/api/chanceryv1"
	"github.com/chancery-project/chancery/internal/notify"
	"github.com/chancery-project/chancery/mesh"
)

// This file applies the changes of the mesh that arrive over Sync. Changes collect in a pending update, which takes
// effect when the server marks it complete. The agent normally has only a part of the mesh: it subscribes to topics,
// such as an IP address that a proxy calls. mesh_interest.go builds those subscriptions.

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
	serial   uint64              // of the last MeshInterest that was built
	answered map[mesh.Topic]bool // the topics that the table covers, if it is partial
	values   map[string][]byte   // the JSON of a partial table's resources, for patches and digests

	pending  map[string]*mesh.Resource // the resources of the pending update, by key; nil for a removal
	received map[string][]byte         // the JSON of the resources in pending
	broken   error                     // why the pending update cannot be applied
	pods     map[string]*mesh.Resource // the pods in pending by their JSON, so that equal ones share memory
	reset    bool                      // pending replaces the table
}

func newMeshTable(logger *slog.Logger) *meshTable {
	t := &meshTable{logger: logger, wanted: make(chan struct{}), values: map[string][]byte{}}
	t.begin(false)
	return t
}

// begin discards the pending update and starts another. With reset, the new one will replace the whole table.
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

// Wanted returns a channel that is closed once a proxy needs the mesh.
func (t *meshTable) Wanted() <-chan struct{} { return t.wanted }

// Take adds a server's changes to the pending update, and applies that when it is complete.
func (t *meshTable) Take(changes []*chanceryv1.MeshChange) {
	t.mu.Lock()
	defer t.mu.Unlock()
	for _, c := range changes {
		switch {
		case c.GetRestart(): // a listing of the whole mesh follows
			t.session = meshSession{whole: true}
			t.begin(true)
		case c.GetLost(): // the server sends no more until the agent subscribes again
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

// complete applies the pending update, unless it is outdated or has an invalid patch. The update may be the server's
// answer to the last interest.
func (t *meshTable) complete(c *chanceryv1.MeshChange) {
	defer t.begin(false)
	s := &t.session
	answer := s.asked != nil && c.GetAnswers() == s.asked.GetSerial()
	switch {
	case s.lost && !answer: // the server sent it before the subscription was restarted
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

// commit applies to the table only those pending resources that differ from it, so that a new server with the same data
// changes nothing for proxies.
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
