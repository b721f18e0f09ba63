package wds_test

import (
	"fmt"
	"net/netip"
	"slices"
	"strings"
	"testing"
	"testing/synctest"

	"github.com/chancery-project/chancery/api/istiosecurity"
	"github.com/chancery-project/chancery/api/istioworkload"
	"github.com/chancery-project/chancery/mesh/wds"
	"github.com/chancery-project/chancery/policy"
	"github.com/chancery-project/chancery/policy/ztunnel/ztunneltest"
)

// connection is a plaintext connection to port 80. As in ztunnel, it keeps the workload as it was when it began.
func (c *client) connection(pod string) (stillAllowed func() bool) {
	a := new(istioworkload.Address)
	c.check(c.has[wds.AddressType]["c1//Pod/ns/"+pod].Resource.UnmarshalTo(a))
	names := a.GetWorkload().GetAuthorizationPolicies()
	return func() bool {
		var all []*istiosecurity.Authorization
		for name, r := range c.has[wds.AuthorizationType] {
			p := new(istiosecurity.Authorization)
			if c.check(r.Resource.UnmarshalTo(p)); p.Scope != istiosecurity.Scope_WORKLOAD_SELECTOR ||
				slices.Contains(names, name) {
				all = append(all, p)
			}
		}
		allowed, _ := ztunneltest.Decide(all,
			ztunneltest.Connection{Destination: netip.AddrPortFrom(netip.IPv4Unspecified(), 80)})
		return allowed
	}
}

// After any change from one set of policies to another, an open connection has the fate of a new one. One that both
// sets allow is not closed in between.
func TestOpenConnectionsFollowEveryPolicyChange(t *testing.T) {
	rule := func(name, app, action string, port int) [3]string {
		selector := ""
		if app != "" {
			selector = `"selector": {"matchLabels": {"app": "` + app + `"}}, `
		}
		return [3]string{"AuthorizationPolicy", name, fmt.Sprintf(
			`{%s"action": %q, "rules": [{"to": [{"operation": {"ports": ["%d"]}}]}]}`, selector, action, port)}
	}
	const selector = `"selector": {"matchLabels": {"app": "x"}}`
	states := [][][3]string{
		{},
		{{"PeerAuthentication", "m", `{"mtls": {"mode": "STRICT"}}`}},
		{{"PeerAuthentication", "m", "{" + selector + `, "portLevelMtls": {"80": {"mode": "STRICT"}}}`}},
		{{"PeerAuthentication", "m", "{" + selector + `, "portLevelMtls": {"81": {"mode": "STRICT"}}}`}},
		{{"AuthorizationPolicy", "nothing", "{" + selector + "}"}},
		{rule("a", "x", "DENY", 80)},
		{rule("a", "x", "ALLOW", 80)},
		{rule("b", "x", "ALLOW", 80)},
		{rule("b", "x", "ALLOW", 81)},
		{rule("a", "y", "ALLOW", 80), rule("b", "x", "ALLOW", 81)},
		{rule("a", "x", "ALLOW", 80), rule("c", "", "ALLOW", 81)},
		{rule("b", "x", "ALLOW", 80), rule("c", "", "ALLOW", 81)},
		{rule("c", "", "ALLOW", 81)},
	}
	run(t, "all pairs", func(m *multicluster) {
		a := m.withPolicies()
		set := func(state [][3]string) {
			var objects []policy.Object
			for _, o := range state {
				objects = append(objects, m.policy(o[0], o[1], o[2]))
			}
			a.Replace("test", objects)
			synctest.Wait()
		}
		m.pod("c1", "p", pod{labels: labels{"app": "x"}})
		m.pod("c1", "q", pod{labels: labels{"app": "y"}})
		set(nil)
		c := m.connect("c1", nil)
		closed := 0
		for _, before := range states {
			for _, after := range states {
				if set(before); !c.admits("p", 80) {
					continue
				}
				allowed := c.connection("p")
				open := true
				c.observe = func() { open = open && allowed() }
				set(after)
				c.observe = func() {}
				if open != c.admits("p", 80) {
					m.Errorf("from %v to %v: open is %t, unlike for a new connection", before, after, open)
				} else if !open {
					closed++
				}
			}
		}
		if closed < 30 {
			m.Errorf("only %d changes closed the connection", closed)
		}
	})
	run(t, "policies that are too large to repeat are reported, and still decide new connections", func(m *multicluster) {
		var blocks []string
		for i := range 3000 {
			blocks = append(blocks, fmt.Sprintf(`"172.16.%d.%d"`, i/256, i%256))
		}
		m.withPolicies().Replace("test", []policy.Object{m.policy("AuthorizationPolicy", "large",
			"{"+selector+`, "rules": [{"from": [{"source": {"ipBlocks": [`+strings.Join(blocks, ",")+`]}}]}]}`)})
		m.pod("c1", "p", pod{labels: labels{"app": "x"}})
		c := m.connect("c1", nil)
		warnings, err := m.server.Warnings(m.Context())
		if m.check(err); c.admits("p", 80) ||
			!strings.Contains(fmt.Sprint(warnings), "may leave open connections open") {
			m.Errorf("warnings %q", warnings)
		}
	})
}
