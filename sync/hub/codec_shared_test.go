package hub

import (
	"testing"

	"google.golang.org/grpc/mem"
)

func TestAnEncodedMessageIsNotCopied(t *testing.T) {
	message := make(mem.SliceBuffer, 100<<10)
	got, err := NewCodec().Marshal(message)
	if err != nil || len(got) != 1 || got.Len() != len(message) || &got[0].ReadOnlyData()[0] != &message[0] {
		t.Errorf("got %d buffers of %d bytes, and %v; want the message's own bytes", len(got), got.Len(), err)
	}
}
