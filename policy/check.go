package policy

import "fmt"

// Limits on a set from an untrusted source. They far exceed what fits in the 1 MiB objects that API servers accept.
const (
	maxPolicies = 20_000
	maxRules    = 100_000 // per set
)

// checkSet validates a set, such as a decoded one. Deciding and compiling rely on it.
func checkSet(s *Set) error {
	if n := len(s.Authorizations) + len(s.Requests); n > maxPolicies {
		return fmt.Errorf("policy set: %d policies apply to one workload; at most %d are allowed", n, maxPolicies)
	}
	rules := 0
	for i, a := range s.Authorizations {
		if a == nil {
			return fmt.Errorf("policy set: authorizations[%d] is null; it should be an object", i)
		}
		if rules += len(a.Rules); rules > maxRules {
			return fmt.Errorf("policy set: more than %d rules apply to one workload", maxRules)
		}
		if err := a.check(); err != nil {
			return fmt.Errorf("%s: %w", a.Ref, err)
		}
	}
	for i, r := range s.Requests {
		if r == nil {
			return fmt.Errorf("policy set: requests[%d] is null; it should be an object", i)
		}
	}
	if err := checkPorts(s.Ports); err != nil {
		return err
	}
	if err := s.Peer.check(); err != nil {
		return err
	}
	return s.Mesh.check()
}

func (a *Authorization) check() error {
	switch a.Action {
	case Allow, Deny, Audit, Custom:
	default:
		return fmt.Errorf("action is %.80q; it should be ALLOW, DENY, AUDIT or CUSTOM", string(a.Action))
	}
	for i, r := range a.Rules {
		if err := r.Check(); err != nil {
			return fmt.Errorf("rules[%d].%w", i, err)
		}
	}
	return nil
}

func (p *PeerModes) check() error {
	known := func(m Mode) bool { return m == Disable || m == Permissive || m == Strict }
	if !known(p.Mode) {
		return fmt.Errorf("policy set: peer.mode is %.80q; it should be STRICT, PERMISSIVE or DISABLE", string(p.Mode))
	}
	for port, m := range p.Ports {
		if !known(m) {
			return fmt.Errorf("policy set: peer.ports[%d] is %.80q; it should be STRICT, PERMISSIVE or DISABLE",
				port, string(m))
		}
	}
	return nil
}

func (m *Mesh) check() error {
	switch m.Paths {
	case "", PathNone, PathBase, PathMerge, PathDecodeMerge:
	default:
		return fmt.Errorf("mesh.paths is %.80q; it should be NONE, BASE, MERGE_SLASHES or DECODE_AND_MERGE_SLASHES",
			string(m.Paths))
	}
	if m.Compat != "" && m.Compat != CompatIstio {
		return fmt.Errorf("mesh.compat is %.80q; it should be empty or %q", m.Compat, CompatIstio)
	}
	_, err := m.aliases() // validates the trust domains
	return err
}
