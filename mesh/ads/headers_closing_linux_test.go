package ads_test

import (
	"fmt"
	"testing"

	"github.com/chancery-project/chancery/policy"
	"github.com/chancery-project/chancery/trust/pki/pkitest"
)

// awaitTaken waits until the proxy has acknowledged the current policies.
func (p *pod) awaitTaken() {
	p.t.Helper()
	number := pkitest.Must(p.policies.Enforce(p.policies.Effective().Set()))
	p.expect("the acknowledgment of the policies", "true", func() string {
		state, _ := p.policies.State()
		return fmt.Sprint(state.Taken >= number)
	})
}

// Reports have no headers, so the agent closes the requests that are older than a DENY on one.
func TestADenialByHeaderClosesOlderStreams(t *testing.T) {
	withPodPair(t, func(t *testing.T, w *podPair) {
		put(w.table, streamService())
		w.serveStreams()
		w.startCaptured()
		alice := issue(w.ca, "alice")
		modes := policy.PeerModes{Mode: policy.Permissive}
		older := []*echo{w.openHTTP(alice, "/", false), w.openHTTP(alice, "/", true)}
		others := []*echo{w.openHTTP(issue(w.ca, "bob"), "/", false)}

		red := fromAccount("alice")
		red.When = policy.Clause{{
			Field: policy.FieldHeader, Key: []string{"x-team"}, Values: []policy.Value{policy.StringValue("red")},
		}}
		w.web.enforce(modes, authorize("red", policy.Deny, red))
		w.web.awaitTaken()
		others = append(others, w.openHTTP(alice, "/", false), w.openHTTP(alice, "/", true))
		for i, e := range older {
			if got := e.next(); got != "closed" {
				t.Errorf("older stream %d: %s", i, got)
			}
		}

		youngest := w.openHTTP(issue(w.ca, "carol"), "/", false) // all others have been reviewed when it ends
		w.web.enforce(modes, authorize("carol", policy.Deny, fromAccount("carol")), authorize("red", policy.Deny, red))
		if got := youngest.next(); got != "closed" {
			t.Fatalf("the youngest stream is forbidden: %s", got)
		}
		for i, e := range others {
			if fmt.Fprintln(e, "ping"); e.next() != "ping" {
				t.Errorf("allowed stream %d was closed", i)
			}
		}
	})
}
