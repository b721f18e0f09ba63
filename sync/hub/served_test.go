package hub

import (
	"slices"
	"testing"
	"time"

	"google.golang.org/protobuf/encoding/protowire"
	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/types/known/timestamppb"

	"github.com/chancery-project/chancery/api/chanceryv1"
)

func TestServedListKeepsEverySVID(t *testing.T) {
	all := []*chanceryv1.ServedSvid{
		{SpiffeId: "a", Serial: []byte{1}, NotAfter: timestamppb.Now(), Issuer: []byte("x"), PodHash: []byte{2}},
		{},
		{SpiffeId: "c"},
	}
	all[2].ProtoReflect().SetUnknown(protowire.AppendVarint(protowire.AppendTag(nil, 99, protowire.VarintType), 7))
	list := newServedList(all)
	same := func(x, y *chanceryv1.ServedSvid) bool { return proto.Equal(x, y) }
	if got := list.decode(); !slices.EqualFunc(got, all, same) {
		t.Errorf("decoded %v, want %v", got, all)
	}
	for field, want := range map[protowire.Number][]string{
		fieldServedID: {"a", "", "c"}, fieldServedIssuer: {"x", "", ""},
	} {
		var got []string
		for value := range list.values(field) {
			got = append(got, string(value))
		}
		if !slices.Equal(got, want) {
			t.Errorf("field %d has %q, want %q", field, got, want)
		}
	}
}

func TestAMigratedHolderIsNamedOnceByItsNewID(t *testing.T) {
	const old, migrated = "spiffe://cluster.local/ns/shop/sa/web", "spiffe://shop.example/ns/shop/sa/web"
	h := New(Config{})
	now := time.Now()
	h.Issuances.Add(Native, old, now.Add(time.Hour))
	h.Issuances.Add(Native, migrated, now.Add(time.Hour))
	want := []string{migrated + " has a certificate that no agent connected to this server reports serving"}
	if got := h.NotEnforcing(now); !slices.Equal(got, want) {
		t.Errorf("got %q, want %q", got, want)
	}
}
