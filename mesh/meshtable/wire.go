package meshtable

import (
	"cmp"
	"encoding/json"
	"fmt"
	"slices"

	"google.golang.org/grpc/mem"
	"google.golang.org/protobuf/encoding/protowire"

	"github.com/chancery-project/chancery/mesh"
)

// Request holds the fields of a SyncRequest that concern the mesh.
type Request struct {
	Mesh     bool      // the agent subscribes to the mesh
	Interest *Interest // nil if it does not change its topics
}

// Interest changes the topics of an agent. Its fields are those of a MeshInterest.
type Interest struct {
	Serial      uint64   // identifies the interest in the server's answer
	Restart     bool     // the agent starts its subscription anew, with only the topics in Add
	Add, Remove [][]byte // each is a mesh.Topic
	Held        []byte   // with Restart: the mesh.Digest of each resource that the agent has
	All         bool     // the agent wants the whole table from now on
}

// Check validates an interest.
func (in *Interest) Check() error {
	if n := max(len(in.Add), len(in.Remove)); n > mesh.MaxTopics {
		return fmt.Errorf("%d mesh topics; the limit is %d", n, mesh.MaxTopics)
	}
	for _, t := range slices.Concat(in.Add, in.Remove) {
		if !mesh.Topic(t).Valid() {
			return fmt.Errorf("a mesh topic has %d bytes; expected 4, 8 or 16", len(t))
		}
	}
	if n := len(in.Held); n%mesh.DigestSize != 0 || n > mesh.MaxHeld*mesh.DigestSize {
		return fmt.Errorf("mesh digests have %d bytes; expected at most %d of %d bytes each",
			n, mesh.MaxHeld, mesh.DigestSize)
	}
	return nil
}

// Numbers of protobuf fields. Changes are encoded by hand, so that streams share the bytes of the values.
const (
	fieldMesh = 13 // SyncUpdate.mesh

	// Of a MeshChange.
	fieldKey      = 1
	fieldValue    = 2
	fieldRestart  = 3
	fieldComplete = 4
	fieldPatch    = 5
	fieldAnswers  = 6
	fieldKept     = 7
	fieldLost     = 8
)

// change is a MeshChange. It is encoded only when it is sent, because a queue may hold a whole table.
//
// With a key, it is a resource. Then value is its JSON, or empty if the agent must drop it, or a patch if field is
// fieldPatch. Without a key, it is a marker. Then field is the flag to set, and value has any further fields, encoded.
type change struct {
	key   string
	value []byte
	field protowire.Number
}

// encode returns the change as a field of a SyncUpdate, in two parts. The second is c.value itself.
func (c change) encode() (header, value mem.Buffer) {
	var scratch [128]byte
	// Assume a marker, whose flag is set to 1. For a resource, the key and the value's tag and length overwrite that.
	inner := protowire.AppendVarint(protowire.AppendTag(scratch[:0], c.field, protowire.VarintType), 1)
	if c.key != "" {
		inner = protowire.AppendString(protowire.AppendTag(inner[:0], fieldKey, protowire.BytesType), c.key)
		inner = protowire.AppendTag(inner, cmp.Or(c.field, fieldValue), protowire.BytesType)
		inner = protowire.AppendVarint(inner, uint64(len(c.value)))
	}
	size := uint64(len(inner) + len(c.value))
	head := make([]byte, 0, protowire.SizeTag(fieldMesh)+protowire.SizeVarint(size)+len(inner))
	head = protowire.AppendVarint(protowire.AppendTag(head, fieldMesh, protowire.BytesType), size)
	return mem.SliceBuffer(append(head, inner...)), mem.SliceBuffer(c.value)
}

// completeMarker ends a group of changes. serial is that of the interest which they answer, or 0. kept may be nil.
func completeMarker(serial uint64, kept []byte) change {
	c := change{field: fieldComplete}
	if serial != 0 {
		c.value = protowire.AppendVarint(protowire.AppendTag(c.value, fieldAnswers, protowire.VarintType), serial)
	}
	if kept != nil {
		c.value = protowire.AppendBytes(protowire.AppendTag(c.value, fieldKept, protowire.BytesType), kept)
	}
	return c
}

// appendNode appends the resource that tells an agent the name of its node, if that is known.
func appendNode(changes []change, node string) []change {
	if node == "" {
		return changes
	}
	value, _ := json.Marshal(mesh.Resource{Node: node}) // a string cannot fail
	return append(changes, change{key: mesh.NodeKey, value: value})
}
