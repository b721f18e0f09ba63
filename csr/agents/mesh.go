package agents

import (
	"cmp"
	"context"
	"encoding/json"
	"slices"
	"sync"
	"time"

	"google.golang.org/grpc/mem"
	"google.golang.org/protobuf/encoding/protowire"

	"github.com/chancery-project/chancery/api/chanceryv1"
	"github.com/chancery-project/chancery/internal/feed"
	"github.com/chancery-project/chancery/internal/mesh"
)

// Numbers of the fields of the mesh, which are encoded by hand so that streams share the values.
const (
	fieldMesh         = 13 // SyncUpdate.mesh
	fieldMeshKey      = 1  // MeshChange.key
	fieldMeshValue    = 2
	fieldMeshRestart  = 3
	fieldMeshComplete = 4
	fieldMeshPatch    = 5
	fieldMeshAnswers  = 6
	fieldMeshKept     = 7
	fieldMeshLost     = 8
)

// Rate limit for the requests that only change an agent's topics. A proxy's first connection waits for them.
const (
	interestRate  = 50
	interestBurst = 50
)

// meshType serves one table of the mesh's destinations. A subscriber gets those of its topics, or all if it
// names none. A machine gets them only while one of its workloads is in the mesh. An agent that asks for pods also gets
// those of its cluster, and its node's name and zone.
type meshType struct {
	table *feed.Table[[]byte]
	index *meshIndex
}

// ServesWholeMesh reports whether a connected agent may have a proxy that gets every destination: one that 0.2.0
// injected, or any proxy if the agent is of that release.
func (h *Hub) ServesWholeMesh() bool {
	h.mesh.mu.Lock()
	defer h.mesh.mu.Unlock()
	for _, x := range h.mesh.indexes {
		if x.servesWholeMesh() {
			return true
		}
	}
	return false
}

func (x *meshIndex) servesWholeMesh() bool {
	x.mu.Lock()
	defer x.mu.Unlock()
	return x.withoutTopics.Load() > 0 || len(x.watchers[meshTopicOf(mesh.AllDestinations)]) > 0
}

// takeInterest handles a request that has only an interest. The answer does not wait for resourceInterval.
func (h *Hub) takeInterest(s *stream, m *chanceryv1.SyncRequest) error {
	if err := checkInterest(m.GetMeshInterest()); err != nil {
		return err
	}
	for _, sub := range s.subscribers {
		if sub, ok := sub.(*meshStream); ok {
			sub.subscribe(m)
		}
	}
	h.mu.Lock()
	defer h.mu.Unlock()
	if s.paused = (time.Time{}); s.pending {
		s.timer.Reset(0)
	}
	return nil
}

func (t meshType) open(s *stream, wake func()) subscriber {
	ctx, cancel := context.WithCancel(context.Background())
	m := &meshStream{meshType: t, place: s.place, origin: s.origin, wake: wake, ctx: ctx, cancel: cancel}
	if s.machine != nil || s.origin.Machine != "" {
		m.origin, m.admitted = Origin{}, s.policies.inMesh // a machine is in no cluster, and on no node
	}
	return m
}

type meshStream struct {
	meshType // without a table, nothing is sent
	place    string
	origin   Origin
	wake     func()
	ctx      context.Context
	cancel   func()
	admitted func() bool // nil if the agent always is; the stream is woken when that changes

	mu sync.Mutex // guards the rest
	// choose is set until a machine's table is known. It returns a meshType without one meanwhile.
	choose     func() meshType
	wantsAll   bool        // the agent subscribed without topics meanwhile
	retry      *time.Timer // calls choose again
	subscribed bool
	pods       bool
	selection  *meshSelection // nil if the agent gets everything
	version    uint64         // of the table, if it does
	queue      []meshItem     // the changes of one update that are still to be sent
}

// meshItem is a change or, without a key, a marker. It is encoded only when it is sent, because a table is long.
type meshItem struct {
	key   string
	value []byte           // for a marker, its other fields
	field protowire.Number // of the marker or the value; 0 for fieldMeshValue
}

func (i meshItem) encode() (header, value mem.Buffer) {
	var scratch [128]byte
	inner := protowire.AppendVarint(protowire.AppendTag(scratch[:0], i.field, protowire.VarintType), 1)
	if i.key != "" {
		inner = protowire.AppendString(protowire.AppendTag(inner[:0], fieldMeshKey, protowire.BytesType), i.key)
		inner = protowire.AppendTag(inner, cmp.Or(i.field, fieldMeshValue), protowire.BytesType)
		inner = protowire.AppendVarint(inner, uint64(len(i.value)))
	}
	size := uint64(len(inner) + len(i.value))
	head := make([]byte, 0, protowire.SizeTag(fieldMesh)+protowire.SizeVarint(size)+len(inner))
	head = protowire.AppendVarint(protowire.AppendTag(head, fieldMesh, protowire.BytesType), size)
	return mem.SliceBuffer(append(head, inner...)), mem.SliceBuffer(i.value)
}

func (s *meshStream) subscribe(m *chanceryv1.SyncRequest) {
	s.mu.Lock()
	defer s.mu.Unlock()
	in := m.GetMeshInterest()
	if s.choose != nil && !s.subscribed && m.GetMesh() && s.ctx.Err() == nil {
		s.subscribed, s.pods, s.wantsAll = true, m.GetMeshPods(), in == nil || in.GetAll()
		s.wake()
	}
	if s.table == nil || s.ctx.Err() != nil {
		return
	}
	if !s.subscribed && m.GetMesh() {
		if s.subscribed, s.pods = true, m.GetMeshPods(); in == nil {
			if x := s.index; x != nil {
				x.withoutTopics.Add(1)
				context.AfterFunc(s.ctx, func() { x.withoutTopics.Add(-1) })
			}
			go s.followAll()
			return
		}
		s.selection = s.index.open(s.place, s.origin, s.wake)
	}
	if in != nil && s.selection != nil && (in.GetAll() || !s.selection.update(in)) {
		s.selection.close()
		s.selection = nil
		go s.followAll()
	}
}

// followAll wakes the stream for every change.
func (s *meshStream) followAll() {
	for {
		changed := s.table.Changed()
		s.wake()
		select {
		case <-changed:
		case <-s.ctx.Done():
			return
		}
	}
}

func (s *meshStream) Close() {
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.retry != nil {
		s.retry.Stop()
	}
	if s.cancel(); s.selection != nil {
		s.selection.close()
	}
	s.subscribed, s.selection = false, nil
}

func (s *meshStream) Parts() mem.BufferSlice {
	s.mu.Lock()
	defer s.mu.Unlock()
	if !s.subscribed || s.admitted != nil && !s.admitted() || s.choose != nil && !s.bind() {
		return nil
	}
	continued := len(s.queue) > 0
	if !continued {
		s.refill()
	}
	b := batch{parts: slices.Grow(mem.BufferSlice(nil), 2*min(len(s.queue), 64))}
	for len(s.queue) > 0 && (b.add(s.queue[0].encode()) || len(b.parts) == 0) {
		s.queue = s.queue[1:] // no value exceeds a batch: the server closes a destination before that
	}
	if len(s.queue) > 0 || continued {
		s.wake()
	}
	if len(s.queue) == 0 {
		s.queue = nil // releases the array
	}
	return b.parts
}

func (s *meshStream) refill() {
	if s.selection != nil {
		s.queue = s.selection.take()
		return
	}
	u, _ := s.table.SinceWhere(s.version, s.wants)
	if s.queue = nil; u.Version == s.version {
		return
	}
	if s.version = u.Version; u.Full {
		s.queue = append(s.queue, meshItem{field: fieldMeshRestart})
		if s.pods {
			s.queue = append(s.queue, nodeItems(s.origin)...)
		}
	}
	s.queue = slices.Grow(s.queue, len(u.Put)+len(u.Removed)+1)
	for key, value := range u.Put {
		s.queue = append(s.queue, meshItem{key: key, value: value})
	}
	for _, key := range u.Removed {
		s.queue = append(s.queue, meshItem{key: key})
	}
	if len(s.queue) > 0 {
		s.queue = append(s.queue, meshItem{field: fieldMeshComplete})
	}
}

// wants reports whether the agent gets a resource.
func (s *meshStream) wants(key string) bool {
	if mesh.IsZoneKey(key) {
		return s.pods && key == mesh.ZoneKey(s.origin.Node)
	}
	at, isPod := mesh.ParsePodKey(key)
	return !isPod || s.pods && s.origin.seesPodsOf(at.Cluster)
}

// seesPodsOf reports whether an agent gets the pods of a cluster. One that authenticates with a certificate may have no
// known cluster.
func (o Origin) seesPodsOf(cluster string) bool {
	return cluster == "" || o.Cluster == "" || cluster == o.Cluster
}

// nodeItems returns the name of an agent's node, if it is known.
func nodeItems(o Origin) []meshItem {
	if o.Node == "" {
		return nil
	}
	node, _ := json.Marshal(mesh.Resource{Node: o.Node}) // a string cannot fail
	return []meshItem{{key: mesh.NodeKey, value: node}}
}

// surcharge returns how many further messages an interest counts as. Its topics are applied under a lock that all
// streams share, so a stream may send the largest one only about once a second.
func surcharge(in *chanceryv1.MeshInterest) int {
	return min(interestBurst, (len(in.GetAdd())+len(in.GetRemove()))*interestBurst/mesh.MaxTopics)
}
