package limits

import (
	"errors"
	"fmt"
	"sync"

	"google.golang.org/protobuf/encoding/protowire"
	"google.golang.org/protobuf/reflect/protoreflect"
)

// maxDepth limits the nesting of messages and of JSON, because decoders recurse. C++ protobuf has the same limit.
const maxDepth = 100

// Sizes in bytes of Go's representation of a message.
const (
	messageBytes = 40  // the fields that every generated struct has
	mapBytes     = 320 // a map with its first group of entries
	oneofBytes   = 24  // the wrapper of a oneof's value
)

var (
	errDeep      = fmt.Errorf("it is nested more than %d levels deep", maxDepth)
	errMalformed = errors.New("it is not valid protobuf")
)

// shape holds the costs of decoding one type of message.
type shape struct {
	bytes  int // of the empty message
	fields map[protowire.Number]fieldShape
}

type fieldShape struct {
	bytes   int  // the cost of each occurrence, without its content
	packed  bool // a list of scalars, which may be packed
	isMap   bool
	message *shape // nil unless the field is a message or a map
}

var shapes sync.Map // *shape by protoreflect.MessageDescriptor

// decodedSize estimates the memory that a message takes once it is decoded, without allocating any. Two bytes on the
// wire can be an empty element that takes hundreds.
func decodedSize(data []byte, d protoreflect.MessageDescriptor) (int, error) {
	s, known := shapes.Load(d)
	if !known {
		s, _ = shapes.LoadOrStore(d, shapeOf(d, map[protoreflect.FullName]*shape{}))
	}
	return s.(*shape).measure(data, maxDepth)
}

// shapeOf computes the costs of a type of message. seen ends the recursion for types that contain themselves.
func shapeOf(d protoreflect.MessageDescriptor, seen map[protoreflect.FullName]*shape) *shape {
	if s := seen[d.FullName()]; s != nil {
		return s
	}
	s := &shape{bytes: messageBytes + 16*d.Oneofs().Len(), fields: map[protowire.Number]fieldShape{}}
	seen[d.FullName()] = s
	for i := range d.Fields().Len() {
		field := d.Fields().Get(i)
		f := fieldShape{isMap: field.IsMap()}
		width := 8 // of one value in Go: a number or pointer, unless it is a string or slice
		switch field.Kind() {
		case protoreflect.StringKind:
			width = 16
		case protoreflect.BytesKind:
			width = 24
		case protoreflect.MessageKind:
			f.message = shapeOf(field.Message(), seen)
		default:
			f.packed = field.IsList()
		}
		switch {
		case field.IsList():
			s.bytes += 24
			f.bytes = 2 * width // a slice that grows has two arrays
		case field.ContainingOneof() != nil:
			f.bytes = oneofBytes
		default:
			s.bytes += width
		}
		s.fields[field.Number()] = f
	}
	return s
}

// measure estimates the decoded size of one message. depth is how many more levels of nesting are allowed.
func (s *shape) measure(data []byte, depth int) (int, error) {
	if depth == 0 {
		return 0, errDeep
	}
	size := s.bytes
	lastMap := protowire.Number(0) // the map field whose mapBytes were last counted
	for len(data) > 0 {
		number, kind, tag := protowire.ConsumeTag(data)
		if tag < 0 || kind == protowire.StartGroupType { // proto3 has no groups
			return 0, errMalformed
		}
		n := protowire.ConsumeFieldValue(number, kind, data[tag:])
		if n < 0 {
			return 0, errMalformed
		}
		f := s.fields[number]
		size += f.bytes
		switch {
		case kind == protowire.BytesType && f.message != nil:
			content, _ := protowire.ConsumeBytes(data[tag:])
			nested, err := f.message.measure(content, depth-1)
			if err != nil {
				return 0, err
			}
			if size += nested; f.isMap && number != lastMap {
				size += mapBytes
				lastMap = number
			}
		case kind == protowire.BytesType && f.packed:
			size += 8 * n // each byte may be an element of 8 bytes
		default: // unknown fields are kept as they are
			size += tag + n
		}
		data = data[tag+n:]
	}
	return size, nil
}
