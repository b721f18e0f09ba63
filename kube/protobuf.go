package kube

import (
	"bufio"
	"bytes"
	"io"

	"google.golang.org/protobuf/encoding/protowire"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/runtime"
	"k8s.io/apimachinery/pkg/runtime/schema"
)

// The object of a watch event is inside two envelopes, and client-go copies it out of each. For pods, those copies
// would be most of a server's garbage. The serializers here read the envelopes in place, and leave everything unusual
// to client-go's.

// watchBuffer is how much of a watch is read at once.
const watchBuffer = 64 << 10

// bufferedFramer reads all events that have arrived in one call. HTTP/2 answers each read of more than 4 KiB with a
// window update, which would otherwise be a packet for every pod.
type bufferedFramer struct{ runtime.Framer }

func (f bufferedFramer) NewFrameReader(body io.ReadCloser) io.ReadCloser {
	return f.Framer.NewFrameReader(struct {
		io.Reader
		io.Closer
	}{bufio.NewReaderSize(body, watchBuffer), body})
}

// eventDecoder decodes a watch event without copying its object, which therefore points into the frame. That is safe
// because client-go decodes the object before it reads the next frame.
type eventDecoder struct{ runtime.Serializer }

func (d eventDecoder) Decode(
	data []byte, defaults *schema.GroupVersionKind, into runtime.Object,
) (runtime.Object, *schema.GroupVersionKind, error) {
	if event, ok := into.(*metav1.WatchEvent); ok {
		kind := Field(data, 1)             // WatchEvent.type
		object := Field(Field(data, 2), 1) // WatchEvent.object.raw
		if kind != nil && object != nil {
			*event = metav1.WatchEvent{Type: string(kind), Object: runtime.RawExtension{Raw: object}}
			return event, &schema.GroupVersionKind{}, nil
		}
	}
	return d.Serializer.Decode(data, defaults, into)
}

// objectDecoder decodes an object of a known kind straight from its envelope. That is safe because the generated
// decoders copy all that they keep.
type objectDecoder struct {
	runtime.Serializer
	scheme *runtime.Scheme
}

func (d objectDecoder) Decode(
	data []byte, defaults *schema.GroupVersionKind, into runtime.Object,
) (runtime.Object, *schema.GroupVersionKind, error) {
	if envelope, ok := bytes.CutPrefix(data, []byte(protobufPrefix)); ok && into == nil {
		head := Field(envelope, 1) // runtime.Unknown.typeMeta, with apiVersion and kind
		body := Field(envelope, 2) // runtime.Unknown.raw
		kind := schema.FromAPIVersionAndKind(string(Field(head, 1)), string(Field(head, 2)))
		o, _ := d.scheme.New(kind)
		if u, ok := o.(interface{ Unmarshal([]byte) error }); ok && body != nil && u.Unmarshal(body) == nil {
			o.GetObjectKind().SetGroupVersionKind(kind)
			return o, &kind, nil
		}
	}
	return d.Serializer.Decode(data, defaults, into)
}

// Field returns the last value of a string or message field in a protobuf message. It is nil if there is none, or if
// the message is malformed.
func Field(message []byte, want protowire.Number) (value []byte) {
	for len(message) > 0 {
		n, kind, size := protowire.ConsumeField(message)
		if size < 0 {
			return nil
		}
		if n == want && kind == protowire.BytesType {
			_, _, tag := protowire.ConsumeTag(message)
			value, _ = protowire.ConsumeBytes(message[tag:])
		}
		message = message[size:]
	}
	return value
}
