package agreement_test

import (
	"bytes"
	"testing"

	listenerv3 "github.com/envoyproxy/go-control-plane/envoy/config/listener/v3"

	"github.com/chancery-project/chancery/policy"
	"github.com/chancery-project/chancery/policy/envoy"
)

// TestStricterAllowsNoMore checks that the substitutes for rejected filters have no regular expressions, and allow only
// what the policies allow.
func TestStricterAllowsNoMore(t *testing.T) {
	backend := envoyBackend(envoy.ProtocolTCP, func(l *listenerv3.Listener) error {
		for _, chain := range l.FilterChains {
			for _, f := range chain.Filters {
				a, err := envoy.Stricter(f.GetTypedConfig())
				if err != nil {
					return err
				}
				f.ConfigType = &listenerv3.Filter_TypedConfig{TypedConfig: a}
			}
		}
		text, err := envoy.JSON(l)
		if bytes.Contains(text, []byte("safeRegex")) {
			t.Fatalf("a regular expression remains: %s", text)
		}
		return err
	})
	kept := 0
	lost := 0
	for _, c := range cases(t, policy.TCP) {
		e := effectiveOf(t, c.Set)
		ask, _ := backend(e)
		for _, q := range c.Queries[:min(len(c.Queries), 10)] {
			got, err := ask(q)
			switch want := decided(e, q); {
			case err != nil || (got == policy.Allowed && want != policy.Allowed):
				t.Fatalf("%s: the substitute says %s (%v), Decide %s, for %s", c.Name, got, err, want, q)
			case got == policy.Allowed:
				kept++
			case want == policy.Allowed:
				lost++
			}
		}
	}
	if lost == 0 || kept < lost {
		t.Errorf("%d allowed connections stay allowed and %d do not", kept, lost)
	}
}
