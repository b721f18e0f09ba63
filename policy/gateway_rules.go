package policy

import (
	"slices"
	"strings"

	"github.com/chancery-project/chancery/policy/gateway"
)

// withAnyPort widens the hosts that a gateway's match restricts, so that a client cannot evade them by adding a port.
// Those are the notHosts of an ALLOW, and the hosts of any other action. For example, a.example gains the prefix
// "a.example:". A value that has a port already is left alone.
func withAnyPort(m Match, action Action) (_ Match, changed bool) {
	restricted := &m.Values
	if action == Allow {
		restricted = &m.Not
	}
	*restricted = slices.Clip(*restricted) // the policy is shared
	for _, v := range *restricted {
		widened := map[string]string{Exact: Prefix, Suffix: gateway.Contains}[v.Type]
		if widened != "" && !strings.Contains(v.Text, ":") {
			*restricted = append(*restricted, Value{Type: widened, Text: v.Text + ":"})
			changed = true
		}
	}
	return m, changed
}
