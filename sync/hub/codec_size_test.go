package hub

import (
	"testing"

	"google.golang.org/protobuf/proto"

	"github.com/chancery-project/chancery/api/chanceryv1"
)

func TestCodecTakesNoOversizedBuffer(t *testing.T) {
	for _, n := range []int{4<<10 - 100, 4 << 10, 33 << 10, 128 << 10} {
		sent := &chanceryv1.Certificate{SpiffeId: "spiffe://td/a", Chain: [][]byte{make([]byte, n)}}
		data, err := NewCodec().Marshal(sent)
		if err != nil {
			t.Fatal(err)
		}
		if size := cap(data[0].ReadOnlyData()); size > 2*n {
			t.Errorf("a message of %d bytes holds %d", n, size)
		}
		got := new(chanceryv1.Certificate)
		if err := NewCodec().Unmarshal(data, got); err != nil || !proto.Equal(got, sent) {
			t.Errorf("a message of %d bytes changed: %v", n, err)
		}
	}
}
