package limits

import (
	"google.golang.org/grpc/encoding"
	protocodec "google.golang.org/grpc/encoding/proto"
	"google.golang.org/grpc/mem"
	"google.golang.org/protobuf/proto"
)

// maxPooled is the largest message that gets a buffer from gRPC's pool. Larger buffers there are coarse: a message of
// 33 KiB gets 1 MiB. An unsent response would then take many times the memory that it is counted for.
const maxPooled = 4 << 10

type codec struct{ encoding.CodecV2 }

// NewCodec returns gRPC's protobuf codec, except that a large message takes no more memory than its length. It is a
// Server's default, and other codecs must build on it.
func NewCodec() encoding.CodecV2 { return codec{encoding.GetCodecV2(protocodec.Name)} }

// Marshal encodes a large message into a buffer of exactly its size, and leaves other messages to gRPC's codec.
func (c codec) Marshal(v any) (mem.BufferSlice, error) {
	if m, ok := v.(proto.Message); ok {
		if size := proto.Size(m); size > maxPooled {
			data, err := proto.MarshalOptions{UseCachedSize: true}.MarshalAppend(make([]byte, 0, size), m)
			return mem.BufferSlice{mem.SliceBuffer(data)}, err
		}
	}
	return c.CodecV2.Marshal(v)
}
