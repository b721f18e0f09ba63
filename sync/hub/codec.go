package hub

import (
	"google.golang.org/grpc/encoding"
	"google.golang.org/grpc/mem"

	"github.com/chancery-project/chancery/internal/limits"
)

// codec is gRPC's protobuf codec, except that it sends pre-encoded Sync updates as they are. With many revocations an
// update is megabytes long, and a slow agent keeps one or two in memory, so all streams share the bytes. Other
// services of the same server do likewise by sending a message as a mem.SliceBuffer.
type codec struct{ encoding.CodecV2 }

// NewCodec returns the codec that a gRPC server needs to serve a Hub.
func NewCodec() encoding.CodecV2 { return codec{limits.NewCodec()} }

// encoded is an update in parts. Each is a valid message, and protobuf parsers merge concatenated messages. Streams
// share most parts.
type encoded struct{ parts mem.BufferSlice }

// Marshal returns pre-encoded bytes without copying them, and encodes any other message as usual.
func (c codec) Marshal(v any) (mem.BufferSlice, error) {
	switch e := v.(type) {
	case *encoded:
		return e.parts, nil
	case mem.SliceBuffer:
		return mem.BufferSlice{e}, nil
	}
	return c.CodecV2.Marshal(v)
}
