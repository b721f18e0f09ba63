package health

import (
	"slices"
	"strings"
	"testing"

	"google.golang.org/protobuf/proto"

	"github.com/chancery-project/chancery/api/chanceryv1"
)

func TestStatusFieldsAreDerived(t *testing.T) {
	got := StatusOf(slices.Concat(
		Warn("mesh.failing", "registry", "is stale", "a: b", "c"),
		[]Finding{Found("crl.held", Critical, "part", "fails").WithRemedy("Mend it.")},
		List("", Unknown, "", "whether it works", "not asked"), Retrying("a watch"), Warn("good", "part", "fails"),
		Warn("signing.failing", "signer", "fails: again", "signer x: forbidden"),
		Warn("publishing.failing", "roots", "fail", "no right"),
		Warn("naming.failing", "naming", "fails", "pods"), []Finding{{ID: NamingUnread, Severity: Unknown}}))
	want := &chanceryv1.GetStatusResponse{
		SigningError: "signer x: forbidden", PublishingError: "no right", NamingError: "pods", NamingUnread: true,
		MeshError: "a: b; c", Retrying: []string{"a watch"},
		Problems: []*chanceryv1.GetStatusResponse_Problem{
			{Id: "mesh.failing", Subject: "registry", Text: "is stale: a: b; c"},
			{Id: "crl.held", Subject: "part", Text: "fails", Critical: true, Remedy: "Mend it."},
		},
		Unknown: []*chanceryv1.GetStatusResponse_Problem{{Text: "whether it works: not asked", Unknown: true}},
	}
	if !proto.Equal(got, want) {
		t.Errorf("got %v, want %v", got, want)
	}
}

func TestResultsAreBounded(t *testing.T) {
	if got := Warn("id", "part", "fails", slices.Repeat([]string{"x"}, 25)...)[0].Cause; !strings.HasSuffix(got, "x; and 15 more") {
		t.Error(got)
	}
	all := Retrying(slices.Repeat([]string{strings.Repeat("x", 10_000)}, 25)...)
	if len(all) != maxCases || len(all[0].Cause) > maxRetryText+len("...") {
		t.Errorf("%d results of %d bytes", len(all), len(all[0].Cause))
	}
}
