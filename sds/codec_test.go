package sds

import (
	"bytes"
	"slices"
	"testing"

	discoveryv3 "github.com/envoyproxy/go-control-plane/envoy/service/discovery/v3"
	"google.golang.org/grpc/mem"
	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/types/known/anypb"
)

func TestLargeSecretsAreNotCopiedForEachStream(t *testing.T) {
	large := &anypb.Any{TypeUrl: typeURL, Value: bytes.Repeat([]byte{7}, largeSecret)}
	small := &anypb.Any{TypeUrl: typeURL, Value: []byte{1}}
	for _, want := range []proto.Message{
		&discoveryv3.DiscoveryResponse{
			TypeUrl: typeURL, VersionInfo: "v", Nonce: "n", Resources: []*anypb.Any{small, large},
		},
		&discoveryv3.DeltaDiscoveryResponse{
			TypeUrl: typeURL, Nonce: "n", RemovedResources: []string{"gone"},
			Resources: []*discoveryv3.Resource{{Name: "a", Version: "1", Resource: large}, {Name: "b", Resource: small}},
		},
	} {
		parts, err := newCodec().Marshal(want)
		got := want.ProtoReflect().New().Interface()
		if err != nil || proto.Unmarshal(parts.Materialize(), got) != nil || !proto.Equal(got, want) {
			t.Errorf("%T changed: %v", want, err)
		}
		shared := func(b mem.Buffer) bool { return b.Len() > 0 && &b.ReadOnlyData()[0] == &large.Value[0] }
		if !slices.ContainsFunc(parts, shared) {
			t.Errorf("%T has a copy", want)
		}
	}
}
