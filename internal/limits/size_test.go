package limits

import (
	"bytes"
	"errors"
	"fmt"
	"runtime"
	"strings"
	"testing"

	corev3 "github.com/envoyproxy/go-control-plane/envoy/config/core/v3"
	discoveryv3 "github.com/envoyproxy/go-control-plane/envoy/service/discovery/v3"
	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/types/known/structpb"
)

type deltaRequest = discoveryv3.DeltaDiscoveryRequest

// reconnect returns what an Envoy with n clusters sends first.
func reconnect(n int) *deltaRequest {
	r := &deltaRequest{InitialResourceVersions: map[string]string{}}
	for i := range n {
		r.InitialResourceVersions[fmt.Sprintf("outbound|80||s%d.shop.svc.cluster.local", i)] = "0123456789abcdef"
	}
	return r
}

func liveHeap() int {
	var m runtime.MemStats
	runtime.GC()
	runtime.GC() // empties sync.Pool
	runtime.ReadMemStats(&m)
	return int(m.HeapAlloc)
}

func TestEstimateIsCloseToTheHeap(t *testing.T) {
	const n = 20_000
	structs := new(structpb.ListValue)
	for range n {
		structs.Values = append(structs.Values, structpb.NewStructValue(&structpb.Struct{
			Fields: map[string]*structpb.Value{"": structpb.NewNullValue()}}))
	}
	for name, m := range map[string]proto.Message{
		"messages": &deltaRequest{Node: &corev3.Node{Extensions: make([]*corev3.Extension, n)}},
		"strings":  &deltaRequest{ResourceNamesSubscribe: make([]string, n)},
		"a map":    reconnect(n),
		"maps":     structs,
	} {
		data, _ := proto.Marshal(m)
		estimate, err := decodedSize(data, m.ProtoReflect().Descriptor())
		decoded := m.ProtoReflect().New().Interface()
		before := liveHeap()
		if err := errors.Join(err, proto.Unmarshal(data, decoded)); err != nil {
			t.Fatal(err)
		}
		if actual := liveHeap() - before; estimate < actual*9/10 || estimate > actual*5/2 {
			t.Errorf("%s: estimated %d bytes, and took %d", name, estimate, actual)
		}
		runtime.KeepAlive([]any{data, decoded, m})
	}
}

func FuzzDecodedSize(f *testing.F) {
	data, _ := proto.Marshal(reconnect(3))
	f.Add(data)
	f.Add([]byte{0x0a, 0x02, 0x4a, 0x00, 0x0b})
	f.Fuzz(func(t *testing.T, data []byte) {
		m := new(deltaRequest)
		size, err := decodedSize(data, m.ProtoReflect().Descriptor())
		if err == nil && proto.Unmarshal(data, m) == nil && size < proto.Size(m)/10 {
			t.Errorf("estimated %d bytes for %d", size, proto.Size(m))
		}
	})
}

func TestJSONSize(t *testing.T) {
	text := `["` + strings.Repeat(`{[,\"`, 1000) + `\\"]`
	if size, err := JSONSize([]byte(text)); err != nil || size != textCopies*len(text)+objectBytes {
		t.Errorf("a string counts as structure: %d, %v", size, err)
	}
	for _, element := range []string{"{},", "null,", "[],"} {
		if size, _ := JSONSize([]byte("[" + strings.Repeat(element, 100))); size < 100*elementBytes {
			t.Errorf("100 times %s: %d", element, size)
		}
	}
	if _, err := JSONSize(bytes.Repeat([]byte("["), maxDepth+1)); !errors.Is(err, errDeep) {
		t.Errorf("deep: %v", err)
	}
}
