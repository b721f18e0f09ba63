package limits

import (
	"google.golang.org/grpc/encoding"
	protocodec "google.golang.org/grpc/encoding/proto"
	"google.golang.org/grpc/mem"
	"google.golang.org/protobuf/proto"
)

// maxPooled is the largest message that gets a buffer from gRPC's pool. The next sizes there go up to 1 MiB for 33 KiB,
// so an unsent response would take many times what it counts for.
const maxPooled = 4 << 10

type codec struct{ encoding.CodecV2 }

// NewCodec returns gRPC's protobuf codec, except that a large message takes no more memory than its length. It is a
// Server's default, and other codecs must build on it.
func NewCodec() encoding.CodecV2 { return codec{encoding.GetCodecV2(protocodec.Name)} }

func (c codec) Marshal(v any) (mem.BufferSlice, error) {
	if m, ok := v.(proto.Message); ok {
		if size := proto.Size(m); size > maxPooled {
			data, err := proto.MarshalOptions{UseCachedSize: true}.MarshalAppend(make([]byte, 0, size), m)
			return mem.BufferSlice{mem.SliceBuffer(data)}, err
		}
	}
	return c.CodecV2.Marshal(v)
}
