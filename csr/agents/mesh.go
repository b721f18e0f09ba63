package agents

import (
	"context"
	"encoding/json"
	"sync"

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
)

// meshType is the resource type for the mesh's destinations. A subscriber gets all of them, unless it is a machine:
// machines get no proxy configuration. One that asks for pods also gets those of its cluster, and its node's name.
type meshType struct{ table *feed.Table[[]byte] }

func (meshType) check(*chanceryv1.SyncRequest) error { return nil }

func (t meshType) open(s *stream, wake func()) subscriber {
	if s.machine != nil || s.origin.Machine != "" {
		t.table = nil
	}
	ctx, cancel := context.WithCancel(context.Background())
	return &meshStream{table: t.table, origin: s.origin, wake: wake, ctx: ctx, cancel: cancel}
}

type meshStream struct {
	table  *feed.Table[[]byte] // nil: nothing is sent
	origin Origin
	wake   func()
	ctx    context.Context
	cancel func()

	mu         sync.Mutex // guards the rest
	subscribed bool
	pods       bool
	version    uint64
	queue      []meshItem // the changes of one update that are still to be sent
}

// meshItem is a change, or a marker if flag is set. It is encoded only when it is sent, because a table is long.
type meshItem struct {
	key   string
	value []byte
	flag  protowire.Number
}

func (i meshItem) encode() []mem.Buffer {
	if i.flag != 0 {
		return meshFlag(i.flag)
	}
	return meshChange(i.key, i.value)
}

func (s *meshStream) subscribe(m *chanceryv1.SyncRequest) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.subscribed || !m.GetMesh() || s.table == nil {
		return
	}
	s.subscribed, s.pods = true, m.GetMeshPods()
	go func() {
		for {
			changed := s.table.Changed()
			s.wake()
			select {
			case <-changed:
			case <-s.ctx.Done():
				return
			}
		}
	}()
}

func (s *meshStream) Close() { s.cancel() }

func (s *meshStream) Parts() mem.BufferSlice {
	s.mu.Lock()
	defer s.mu.Unlock()
	if !s.subscribed {
		return nil
	}
	continued := len(s.queue) > 0
	if !continued {
		s.refill()
	}
	var b batch
	for len(s.queue) > 0 && (b.add(s.queue[0].encode()...) || len(b.parts) == 0) {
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
	u, _ := s.table.Since(s.version)
	if s.queue = nil; u.Version == s.version {
		return
	}
	if s.version = u.Version; u.Full {
		s.queue = append(s.queue, meshItem{flag: fieldMeshRestart})
		if s.pods && s.origin.Node != "" {
			node, _ := json.Marshal(mesh.Resource{Node: s.origin.Node}) // a string cannot fail
			s.queue = append(s.queue, meshItem{key: mesh.NodeKey, value: node})
		}
	}
	for key, value := range u.Put {
		if s.wants(key) {
			s.queue = append(s.queue, meshItem{key: key, value: value})
		}
	}
	for _, key := range u.Removed {
		if s.wants(key) {
			s.queue = append(s.queue, meshItem{key: key})
		}
	}
	if len(s.queue) > 0 {
		s.queue = append(s.queue, meshItem{flag: fieldMeshComplete})
	}
}

// wants reports whether the agent gets a resource. One that authenticates with a certificate may have no known cluster.
func (s *meshStream) wants(key string) bool {
	at, isPod := mesh.ParsePodKey(key)
	return !isPod || s.pods && (at.Cluster == "" || s.origin.Cluster == "" || at.Cluster == s.origin.Cluster)
}

func meshFlag(field protowire.Number) []mem.Buffer {
	flag := protowire.AppendVarint(protowire.AppendTag(nil, field, protowire.VarintType), 1)
	return []mem.Buffer{mem.SliceBuffer(protowire.AppendBytes(protowire.AppendTag(nil, fieldMesh, protowire.BytesType),
		flag))}
}

func meshChange(key string, value []byte) []mem.Buffer {
	inner := protowire.AppendString(protowire.AppendTag(nil, fieldMeshKey, protowire.BytesType), key)
	inner = protowire.AppendVarint(protowire.AppendTag(inner, fieldMeshValue, protowire.BytesType), uint64(len(value)))
	head := protowire.AppendVarint(protowire.AppendTag(nil, fieldMesh, protowire.BytesType),
		uint64(len(inner)+len(value)))
	return []mem.Buffer{mem.SliceBuffer(append(head, inner...)), mem.SliceBuffer(value)}
}
