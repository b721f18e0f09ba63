package ecds

import (
	"strings"
	"testing"
	"time"

	"github.com/chancery-project/chancery/policy"
	"github.com/chancery-project/chancery/policy/policytest"
	"github.com/chancery-project/chancery/policy/wasm/closer"
	"github.com/chancery-project/chancery/trust/pki/pkitest"
)

// A report lacks headers and metadata, and may lack more. Connections that the policies allow must still stay open, and
// those that they deny by other attributes must close.
func TestReviewAgreesWithDecide(t *testing.T) {
	tokens := pkitest.Must(policytest.NewTokens(time.Now()))
	for _, capability := range []policy.Capability{policy.HTTP, policy.TCP} {
		g := policytest.New(policytest.Seed(t), capability, tokens, 1)
		cases := pkitest.Must(g.Focused(10))
		closed := 0
		for range 20 {
			cases = append(cases, pkitest.Must(g.Composite(20)))
		}
		for _, c := range cases {
			p := &policies{effective: pkitest.Must(policy.NewEffective(c.Set))}
			for i, q := range c.Queries {
				o := &open{Query: q.Query, unknown: unknowns{serverName: i%2 == 1, token: i%3 == 1}}
				o.Peer.Metadata = nil
				if o.unknown.serverName {
					o.Peer.ServerName = ""
				}
				if r := q.Request; r != nil {
					o.Request = (&policy.Request{Method: r.Method, Host: r.Host, Path: r.Path})
					if !o.unknown.token {
						o.Request.Claims = r.Claims
					}
				}
				d := p.effective.Decide(q.Query)
				reason := p.forbids(o)
				mode, _ := p.effective.Mode(q.Destination.Port())
				if mode == policy.Disable && !q.Peer.ID.IsZero() {
					continue // a new connection would lose its identity, and an open one keeps it
				}
				visible := c.Cell != nil && !o.unknown.hides(policy.Match{Field: c.Cell.Field}) &&
					(q.Request == nil || q.Request.BadToken == "") && d.Provider == ""
				if denied := d.Outcome == policy.Denied; (reason != "" && !denied) || (reason == "" && denied && visible) {
					t.Errorf("%s, query %d: the decision is %+v, and the reason to close is %q", c.Name, i, d, reason)
				} else if reason != "" {
					closed++
				}
			}
		}
		if closed == 0 {
			t.Errorf("%s: nothing was closed", capability)
		}
	}
}

func TestOrdersAreBounded(t *testing.T) {
	var orders closer.Orders
	n := 0
	for orders.Add(closer.Handle{}, strings.Repeat("x", 1000)) {
		n++
	}
	if size := len(filterWith(closer.Filter, orders).Packed.GetValue()); n < 7000 || size > 3<<20 {
		t.Errorf("%d orders take %d bytes", n, size)
	}
}
