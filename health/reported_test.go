package health

import (
	"slices"
	"strings"
	"testing"
)

func TestStatusFieldsAreDerived(t *testing.T) {
	held := Found("crl.held", Critical, "part", "fails")
	got := new(State).Add(slices.Concat(
		Warn("mesh.failing", "registry", "is stale", "a: b", "c"), []Finding{held}, Warn("good", "part", "fails"),
		RetryingExcept([]string{"a watch", "c"}, []string{"a: b", "c"}),
		Warn("signing.failing", "signer", "fails: again", "signer x: forbidden"),
		Warn("publishing.failing", "roots", "fail", "no right"),
		Warn("naming.failing", "naming", "fails", "pods"), []Finding{{ID: NamingUnread, Severity: Unknown}})...)
	want := Kubernetes{Signing: "signer x: forbidden", Publishing: "no right", Naming: "pods", Unread: true, Mesh: "a: b; c"}
	if got.Kubernetes != want || !slices.Equal(got.Retrying, []string{"a watch"}) || !slices.Equal(got.Reported, []Finding{held}) {
		t.Errorf("got %+v", got)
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
