package policy

import (
	"net/netip"
	"testing"

	model "github.com/chancery-project/chancery/policy"
	"github.com/chancery-project/chancery/policy/assert"
	"github.com/chancery-project/chancery/policy/envoy"
	"github.com/chancery-project/chancery/policy/envoy/evaluate"
)

// TestSamplesOnEnvoy checks that the compiled Envoy listener agrees with Decide on the samples' requests. It uses an
// evaluator that shares no code with the compiler or Decide.
func TestSamplesOnEnvoy(t *testing.T) {
	n := map[model.Outcome]int{}
	decisions(t, func(one *assert.Test, d Decision) {
		q := d.Case.Query
		protocol := envoy.ProtocolHTTP
		switch q.Capability {
		case model.TCP:
			protocol = envoy.ProtocolTCP
		case model.Ztunnel, model.Linkerd:
			return
		}
		o := envoy.ListenerOptions{Address: netip.AddrPortFrom(netip.IPv4Unspecified(), q.Destination.Port()), Protocol: protocol, Upstream: "workload"}
		l, _, err := envoy.Listener(d.Effective, o)
		if err != nil {
			t.Fatalf("%s: %v", one.Source, err)
		}
		r, err := evaluate.Listener(l, q, evaluate.Options{})
		if err != nil {
			t.Fatalf("%s: assertions[%d]: %v", one.Source, d.Case.Index, err)
		}
		got := r.Outcome
		if got == model.NeedsExternal { // the evaluator does not call external authorization providers
			switch q.External {
			case model.ExternalAllows:
				got = model.Allowed
			case model.ExternalDenies:
				got = model.Denied
			}
		}
		n[got]++
		if want := d.Trace.Decision.Outcome; got != want {
			t.Errorf("%s: assertions[%d]: %s: Decide says %s, Envoy %s (%s)", one.Source, d.Case.Index, describe(d.Case), want, got, r.By)
		}
	})
	t.Logf("agreed: %d allowed, %d denied, %d asked on Envoy's configuration", n[model.Allowed], n[model.Denied], n[model.NeedsExternal])
	if n[model.Allowed] < 50 || n[model.Denied] < 50 || n[model.NeedsExternal] == 0 {
		t.Errorf("too few: %v", n)
	}
}
