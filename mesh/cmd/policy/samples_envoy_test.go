package policy

import (
	"net/netip"
	"testing"

	"github.com/chancery-project/chancery/policy"
	"github.com/chancery-project/chancery/policy/assert"
	"github.com/chancery-project/chancery/policy/envoy"
	"github.com/chancery-project/chancery/policy/envoy/envoytest"
)

// TestSamplesOnEnvoy checks that the compiled Envoy listener agrees with Decide on the samples' requests. It uses an
// evaluator that shares no code with the compiler or Decide.
func TestSamplesOnEnvoy(t *testing.T) {
	n := map[policy.Outcome]int{}
	decisions(t, func(one *assert.Test, d Decision) {
		q := d.Case.Query
		protocol := envoy.ProtocolHTTP
		switch q.Capability {
		case policy.TCP:
			protocol = envoy.ProtocolTCP
		case policy.Ztunnel, policy.Linkerd:
			return
		}
		o := envoy.ListenerOptions{Address: netip.AddrPortFrom(netip.IPv4Unspecified(), q.Destination.Port()), Protocol: protocol, Upstream: "workload"}
		l, _, err := envoy.Listener(d.Effective, o)
		if err != nil {
			t.Fatalf("%s: %v", one.Source, err)
		}
		r, err := envoytest.Listener(l, q, envoytest.Options{})
		if err != nil {
			t.Fatalf("%s: assertions[%d]: %v", one.Source, d.Case.Index, err)
		}
		got := r.Outcome
		if got == policy.NeedsExternal { // the evaluator does not call external authorization providers
			switch q.External {
			case policy.ExternalAllows:
				got = policy.Allowed
			case policy.ExternalDenies:
				got = policy.Denied
			}
		}
		n[got]++
		if want := d.Decision.Outcome; got != want {
			t.Errorf("%s: assertions[%d]: %s: Decide says %s, Envoy %s (%s)", one.Source, d.Case.Index, describe(d.Case), want, got, r.By)
		}
	})
	t.Logf("agreed: %d allowed, %d denied, %d asked on Envoy's configuration", n[policy.Allowed], n[policy.Denied], n[policy.NeedsExternal])
	if n[policy.Allowed] < 50 || n[policy.Denied] < 50 || n[policy.NeedsExternal] == 0 {
		t.Errorf("too few: %v", n)
	}
}
