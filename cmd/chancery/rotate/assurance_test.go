package rotate

import (
	"strings"
	"testing"
)

func TestRootRotationEndsWithTheUnverifiedConsumers(t *testing.T) {
	for want, use := range map[string]*rootUseJSON{
		"0": {},
		"unknown, because no replica reported them":                      nil,
		"0, and an unknown number at replica b":                          {UnknownReplicas: []string{"b"}},
		"3, including 1 known to keep old roots (see `chancery status`)": {Unverified: 3, Stale: 1},
	} {
		r := full()
		r.Rotation = nil
		r.Past[0].Kind = "root"
		s := statusOf(r)
		s.Consumers = &assuranceJSON{RootUse: use}
		var out strings.Builder
		err := printStatus(&out, "text", s)
		if err != nil || !strings.HasSuffix(out.String(), "that may lack the current roots: "+want+".\n") {
			t.Errorf("got %q, %v; want %q", &out, err, want)
		}
		skipped := &rotationJSON{Overrides: []overrideJSON{{Gate: "skip machine vm2"}}}
		if line := s.Consumers.unverified(skipped)[0]; use != nil && !strings.Contains(line, "left behind") {
			t.Errorf("after a skip: %q", line)
		}
	}
}
