package sds

import (
	"cmp"

	discoveryv3 "github.com/envoyproxy/go-control-plane/envoy/service/discovery/v3"
	"google.golang.org/grpc/encoding"
	"google.golang.org/grpc/mem"
	"google.golang.org/protobuf/encoding/protowire"
	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/types/known/anypb"

	"github.com/chancery-project/chancery/internal/limits"
)

// largeSecret is the size from which a response refers to its secrets' bytes instead of copying them.
const largeSecret = 64 << 10

// Field numbers of the discovery protocol.
const (
	resourcesField = 2 // of both kinds of response
	resourceField  = 2 // of Resource
	valueField     = 2 // of Any
)

// codec is gRPC's protobuf codec, except that all streams share the bytes of a large secret. With many revocations a
// validation context is megabytes long, and every proxy of a node gets it at the same moment.
type codec struct{ encoding.CodecV2 }

func newCodec() codec { return codec{limits.NewCodec()} }

// Marshal encodes a message. For a large SDS response it encodes each enclosing message by hand, around the secrets'
// own bytes. The result is ordinary protobuf, whose fields may come in any order.
func (c codec) Marshal(v any) (mem.BufferSlice, error) {
	var e sharingEncoder
	switch r := v.(type) {
	case *discoveryv3.DiscoveryResponse:
		if r.GetTypeUrl() != typeURL || proto.Size(r) < largeSecret {
			break
		}
		out := e.without(r, resourcesField)
		for _, packed := range r.GetResources() {
			out = appendField(out, resourcesField, e.packed(packed))
		}
		return out, e.err
	case *discoveryv3.DeltaDiscoveryResponse:
		if r.GetTypeUrl() != typeURL || proto.Size(r) < largeSecret {
			break
		}
		out := e.without(r, resourcesField)
		for _, x := range r.GetResources() {
			out = appendField(out, resourcesField,
				appendField(e.without(x, resourceField), resourceField, e.packed(x.GetResource())))
		}
		return out, e.err
	}
	return c.CodecV2.Marshal(v)
}

// sharingEncoder encodes a message as a list of buffers, so that a large field is referenced and not copied. It keeps
// the first error.
type sharingEncoder struct{ err error }

// without encodes all fields of a message but one.
func (e *sharingEncoder) without(m proto.Message, field protowire.Number) mem.BufferSlice {
	from := m.ProtoReflect()
	rest := from.New()
	for f, value := range from.Range {
		if f.Number() != field {
			rest.Set(f, value)
		}
	}
	data, err := proto.Marshal(rest.Interface())
	e.err = cmp.Or(e.err, err)
	return mem.BufferSlice{mem.SliceBuffer(data)}
}

// packed encodes an Any without copying its value.
func (e *sharingEncoder) packed(a *anypb.Any) mem.BufferSlice {
	return appendField(e.without(a, valueField), valueField, mem.BufferSlice{mem.SliceBuffer(a.GetValue())})
}

// appendField appends a length-delimited field to an encoded message, without copying content.
func appendField(message mem.BufferSlice, field protowire.Number, content mem.BufferSlice) mem.BufferSlice {
	header := protowire.AppendVarint(protowire.AppendTag(nil, field, protowire.BytesType), uint64(content.Len()))
	return append(append(message, mem.SliceBuffer(header)), content...)
}
