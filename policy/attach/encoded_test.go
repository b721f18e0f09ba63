package attach

import (
	"encoding/json"
	"testing"

	"github.com/chancery-project/chancery/policy"
)

func TestEncodedWorkloadsAreTheirJSON(t *testing.T) {
	a := New(policy.Mesh{TrustDomains: []string{"td"}})
	want := 0
	for _, account := range []string{"web", "", `"é<`} {
		for _, name := range []string{"web-1", "web-2", "", `"\<`} {
			for _, labels := range []map[string]string{nil, {"app": "web"}} {
				w := policy.Workload{Namespace: "shop", ServiceAccount: account, Name: name, Labels: labels}
				a.Share(w)
				a.Share(w)
				want++
			}
		}
	}
	got := 0
	for w, encoded := range a.EncodedWorkloads() {
		if data, err := json.Marshal(w); err != nil || encoded != string(data) {
			t.Errorf("got %s; want %s (%v)", encoded, data, err)
		}
		got++
	}
	if got != want {
		t.Errorf("%d workloads; want %d", got, want)
	}
}
