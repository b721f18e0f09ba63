package hub

import (
	"slices"
	"testing"

	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/types/known/timestamppb"

	"github.com/chancery-project/chancery/api/chanceryv1"
)

func TestScanDecodesEveryField(t *testing.T) {
	full := &chanceryv1.ServedSvid{SpiffeId: "spiffe://td/a", Serial: []byte{1}, CertificateHash: []byte{2},
		NotAfter: timestamppb.Now(), Issuer: []byte{3}, PodHash: []byte{4}}
	fields := full.ProtoReflect().Descriptor().Fields()
	for i := range fields.Len() {
		if !full.ProtoReflect().Has(fields.Get(i)) {
			t.Fatalf("add the field %s to decodeInto and to this test", fields.Get(i).Name())
		}
	}
	want := map[string][]*chanceryv1.ServedSvid{
		"spiffe://td/a": {full}, "spiffe://td/b": {{}, full, {SpiffeId: "spiffe://td/b"}}, "spiffe://td/c": nil,
	}
	h := New(Config{})
	for id, served := range want {
		h.streams[&stream{id: id, reported: true, served: newServedList(served)}] = struct{}{}
	}
	h.streams[&stream{id: "has not reported"}] = struct{}{}
	var kept []Agent
	for a := range h.Scan() {
		kept = append(kept, a.Clone())
	}
	if len(kept) != len(want) {
		t.Fatalf("%d agents; want %d", len(kept), len(want))
	}
	for _, a := range kept {
		if !slices.EqualFunc(a.Served, want[a.ID], func(x, y *chanceryv1.ServedSvid) bool { return proto.Equal(x, y) }) {
			t.Errorf("%s serves %v; want %v", a.ID, a.Served, want[a.ID])
		}
	}
}
