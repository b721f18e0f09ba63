package lint

import "github.com/chancery-project/chancery/policy"

// requiredTokens finds the rules that require a token where ztunnel enforces them.
func (l *linter) requiredTokens(r *policy.RequestAuthentication) {
	if !l.Ztunnel || len(r.Target.Refs) > 0 { // the others are for waypoints and gateways
		return
	}
	for _, rule := range r.Rules {
		if rule.Required {
			l.add(Ignored, r.Ref, rule.At+".presence", "where ztunnel enforces it: ztunnel reads no tokens, so it "+
				"admits requests without one; attach the policy to a waypoint")
		}
	}
}
