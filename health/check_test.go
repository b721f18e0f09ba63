package health

import (
	"slices"
	"strings"
	"testing"

	"google.golang.org/protobuf/proto"

	"github.com/chancery-project/chancery/api/chanceryv1"
)

func TestStatusFieldsAreDerived(t *testing.T) {
	mesh := Bad("mesh.failing", "registry", "is stale", "a: b", "c")
	other := Bad("other", "part", "fails", "why")
	unknown := Unknown("whether it works", "not asked")
	got := StatusOf(
		func() []*Result { return slices.Concat(mesh, other, unknown, Retrying("a watch")) },
		func() []*Result { return Bad("good", "part", "fails") },
		func() []*Result { return Bad("signing.failing", "signer", "fails", "signer x: forbidden") },
		func() []*Result { return Bad("publishing.failing", "roots", "fail", "no right") },
		func() []*Result {
			return append(Bad("naming.failing", "naming", "fails", "pods"), &Result{Id: NamingUnread, Unknown: true})
		})
	want := &chanceryv1.GetStatusResponse{
		SigningError: "signer x: forbidden", PublishingError: "no right", NamingError: "pods", NamingUnread: true,
		MeshError: "a: b; c", Retrying: []string{"a watch"}, Problems: slices.Concat(mesh, other), Unknown: unknown,
	}
	if !proto.Equal(got, want) {
		t.Errorf("got %v, want %v", got, want)
	}
}

func TestResultsAreBounded(t *testing.T) {
	if got := Cause(Bad("id", "part", "fails", slices.Repeat([]string{"x"}, 25)...)...); !strings.HasSuffix(got, "x; and 15 more") {
		t.Error(got)
	}
	all := Retrying(slices.Repeat([]string{strings.Repeat("x", 10_000)}, 25)...)
	if len(all) != maxCases || len(all[0].GetText()) > maxRetryText+len("...") {
		t.Errorf("%d results of %d bytes", len(all), len(all[0].GetText()))
	}
}
