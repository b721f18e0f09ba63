package console

import (
	"fmt"
	"reflect"
	"strings"
	"testing"

	"github.com/chancery-project/chancery/agent"
	"github.com/chancery-project/chancery/api/chanceryv1"
	"github.com/chancery-project/chancery/sds"
)

// manyWarnings reports 40 agents with Workload API clients, in an agent's own words, and two other causes.
func manyWarnings() *chanceryv1.ListRevocationsResponse {
	resp := &chanceryv1.ListRevocationsResponse{
		Revocations: []*chanceryv1.Revocation{{Predicate: &chanceryv1.Predicate{Serial: "ab"}}},
		MissingLogs: []string{"log a is missing", "log b is missing"},
		NotEnforcing: []string{
			"CRLs are off; see `chancery status`",
			"agent spiffe://a/late at [::1]:1 refused the last update: <b>bad</b>",
		},
	}
	var streams []sds.StreamStatus
	for i := range 40 {
		streams = append(streams, sds.StreamStatus{API: sds.APIX509SVID})
		resp.NotEnforcing = append(resp.NotEnforcing,
			fmt.Sprintf("agent spiffe://a/vm%d at 10.0.0.%d:1: %s", i, i, agent.NotEnforcing(streams)[0]))
	}
	return resp
}

func TestWarningsAreGroupedByCause(t *testing.T) {
	body := browse(t, (&fakeReplica{Name: "a", Live: "a", revocations: manyWarnings()}).serve(t))("revocations",
		"40 agents", "and 35 more", "2 Workload API streams", "the agent refused the last update",
		"&lt;b&gt;bad", "<code>chancery status</code>", "log b is missing")
	for text, want := range map[string]int{"may ignore the CRLs": 1, `class="notice warning"`: 2, "`": 0} {
		if got := strings.Count(body, text); got != want {
			t.Errorf("the page has %q %d times; want %d:\n%s", text, got, want, body)
		}
	}
}

func TestGatesShowCommandsAsCode(t *testing.T) {
	body := browse(t, (&fakeReplica{Name: "b"}).serve(t))("rotation", "<code>chancery replica forget c</code>")
	if strings.Contains(body, "`") {
		t.Errorf("the page has a backquote:\n%s", body)
	}
}

func TestAnUnpairedBackquoteStaysText(t *testing.T) {
	want := []segment{{"a ", false}, {"b", true}, {" c`d", false}}
	if got := quoted("a `b` c`d"); !reflect.DeepEqual(got, want) {
		t.Errorf("got %v, want %v", got, want)
	}
}
