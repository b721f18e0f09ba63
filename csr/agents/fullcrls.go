package agents

import (
	"context"

	"google.golang.org/grpc/mem"
	"google.golang.org/grpc/metadata"
	"google.golang.org/protobuf/encoding/protowire"

	"github.com/chancery-project/chancery/internal/api/syncwire"
)

const fullCRLsField, shorterCRLsField = 30, 44 // of SyncUpdate

func readsFullCRLs(ctx context.Context) bool {
	return len(metadata.ValueFromIncomingContext(ctx, syncwire.FullCRLsHeader)) > 0
}

// readable returns the parts of an encoded update that a stream gets. Full CRLs exceed the message limit of agents that
// do not ask for them.
func (s *stream) readable(shared []byte) (parts mem.BufferSlice) {
	from := 0
	for at := 0; !s.fullCRLs && at < len(shared); {
		field, _, size := protowire.ConsumeField(shared[at:]) // valid, since Publish encoded it
		if field == fullCRLsField || field == shorterCRLsField {
			parts = append(parts, mem.SliceBuffer(shared[from:at]))
			from = at + size
		}
		at += size
	}
	return append(parts, mem.SliceBuffer(shared[from:]))
}
