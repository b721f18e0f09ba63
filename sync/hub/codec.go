package hub

import (
	"google.golang.org/grpc/encoding"
	"google.golang.org/grpc/encoding/proto"
	"google.golang.org/grpc/mem"
	protobuf "google.golang.org/protobuf/proto"
)

// codec is gRPC's protobuf codec, except that it sends pre-encoded Sync updates as they are. With many revocations an
// update is megabytes long, and a slow agent keeps one or two in memory, so all streams share the bytes. Other
// services of the same server do likewise by sending a message as a mem.SliceBuffer.
type codec struct{ encoding.CodecV2 }

// maxPooled is the largest message for which gRPC's pool has a fitting buffer. For a larger one, such as the response to
// a node agent's batch, it would take and clear 1 MiB.
const maxPooled = 32 << 10

// NewCodec returns the codec that a gRPC server needs to serve a Hub.
func NewCodec() encoding.CodecV2 { return codec{encoding.GetCodecV2(proto.Name)} }

// encoded is an update in parts. Each is a valid message, and protobuf parsers merge concatenated messages. Streams
// share most parts.
type encoded struct{ parts mem.BufferSlice }

// Marshal implements encoding.CodecV2.
func (c codec) Marshal(v any) (mem.BufferSlice, error) {
	switch e := v.(type) {
	case *encoded:
		return e.parts, nil
	case mem.SliceBuffer:
		return mem.BufferSlice{e}, nil
	case protobuf.Message:
		if size := protobuf.Size(e); size > maxPooled {
			data, err := protobuf.MarshalOptions{UseCachedSize: true}.MarshalAppend(make([]byte, 0, size), e)
			return mem.BufferSlice{mem.SliceBuffer(data)}, err
		}
	}
	return c.CodecV2.Marshal(v)
}
