package rbac

import (
	"strings"
	"testing"
	"time"

	corev3 "github.com/envoyproxy/go-control-plane/envoy/config/core/v3"
	datav3 "github.com/envoyproxy/go-control-plane/envoy/data/accesslog/v3"
	"google.golang.org/protobuf/types/known/anypb"
	"google.golang.org/protobuf/types/known/structpb"
	"google.golang.org/protobuf/types/known/wrapperspb"

	"github.com/chancery-project/chancery/internal/pki/pkitest"
	"github.com/chancery-project/chancery/internal/wasm/closer"
	"github.com/chancery-project/chancery/policy"
	"github.com/chancery-project/chancery/policy/envoy"
	"github.com/chancery-project/chancery/policy/policytest"
)

// A report lacks headers and metadata, and may lack more. Connections that the policies allow must still stay open, and
// those that they deny by other attributes must close.
func TestReviewAgreesWithDecide(t *testing.T) {
	tokens := pkitest.Must(policytest.NewTokens(time.Now()))
	for _, capability := range []policy.Capability{policy.HTTP, policy.TCP} {
		g := policytest.New(policytest.Seed(t), capability, tokens, 1)
		cases, closed := pkitest.Must(g.Focused(10)), 0
		for range 20 {
			cases = append(cases, pkitest.Must(g.Composite(20)))
		}
		for _, c := range cases {
			p := &policies{effective: pkitest.Must(policy.NewEffective(c.Set))}
			for i, q := range c.Queries {
				o := &open{Query: q.Query, unknown: unknowns{serverName: i%2 == 1, token: i%3 == 1}}
				if o.Peer.Metadata = nil; o.unknown.serverName {
					o.Peer.ServerName = ""
				}
				if r := q.Request; r != nil {
					if o.Request = (&policy.Request{Method: r.Method, Host: r.Host, Path: r.Path}); !o.unknown.token {
						o.Request.Claims = r.Claims
					}
				}
				d, reason := p.effective.Decide(q.Query), p.forbids(o)
				mode, _ := p.effective.Mode(q.Destination.Port())
				if mode == policy.Disable && !q.Peer.ID.IsZero() {
					continue // a new connection would lose its identity, and an open one keeps it
				}
				visible := c.Cell != nil && !o.unknown.hides(policy.Match{Field: c.Cell.Field}) &&
					(q.Request == nil || q.Request.BadToken == "") && d.Provider == ""
				if denied := d.Outcome == policy.Denied; reason != "" && !denied || reason == "" && denied && visible {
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

func TestReportedRequests(t *testing.T) {
	address := &corev3.Address{Address: &corev3.Address_SocketAddress{SocketAddress: &corev3.SocketAddress{
		Address: "10.0.0.1", PortSpecifier: &corev3.SocketAddress_PortValue{PortValue: 80},
	}}}
	report := func(subject string) *datav3.AccessLogCommon {
		c := &datav3.AccessLogCommon{
			DownstreamLocalAddress: address, DownstreamDirectRemoteAddress: address,
			FilterStateObjects: map[string]*anypb.Any{
				closer.HandleKey: pkitest.Must(anypb.New(wrapperspb.Bytes(make([]byte, len(closer.Handle{}))))),
			},
		}
		if subject != "" {
			claims := map[string]any{"payload": map[string]any{"iss": "issuer", "sub": subject}}
			c.Metadata = &corev3.Metadata{FilterMetadata: map[string]*structpb.Struct{
				envoy.TokenMetadata: pkitest.Must(structpb.NewStruct(claims)),
			}}
		}
		return c
	}
	is := func(field policy.Field, text string) []policy.Clause {
		return []policy.Clause{{{Field: field, Values: []policy.Value{policy.StringValue(text)}}}}
	}
	p := &policies{effective: pkitest.Must(policy.NewEffective(&policy.Set{
		Peer: policy.PeerModes{Mode: policy.Permissive},
		Authorizations: []*policy.Authorization{{
			Ref: policy.Ref{Kind: "AuthorizationPolicy", Name: "p"}, Action: policy.Deny, Rules: []policy.Rule{
				{From: is(policy.FieldRequestPrincipal, "issuer/mallory")}, {To: is(policy.FieldPath, "/")},
			},
		}},
	}))}
	for _, x := range []struct{ subject, path, want string }{
		{"mallory", "/a", "rule 0"}, {"alice", "/a", ""}, {"", "/a", ""}, {"", "/?token=secret", "rule 1"}, {"", "*", ""},
	} {
		o, ok := openOf(report(x.subject), &datav3.HTTPRequestProperties{Path: x.path}, scope{})
		if !ok {
			t.Fatalf("%+v: the report was ignored", x)
		}
		if got, _, _ := strings.Cut(p.forbids(o), " of "); got != x.want {
			t.Errorf("%+v: %q", x, got)
		}
		if (*policies)(nil).forbids(o)+new(policies).forbids(o) != "" {
			t.Errorf("%+v: closed without policies", x)
		}
	}
	handshake, noHandle := report(""), report("")
	handshake.TlsProperties, noHandle.FilterStateObjects = new(datav3.TLSProperties), nil
	for _, c := range []*datav3.AccessLogCommon{nil, handshake, noHandle} {
		if _, ok := openOf(c, nil, scope{}); ok {
			t.Errorf("reviewed: %v", c)
		}
	}
}

func TestOrdersAreBounded(t *testing.T) {
	var orders closer.Orders
	n := 0
	for orders.Add(closer.Handle{}, strings.Repeat("x", 1000)) {
		n++
	}
	if size := len(closerWith(orders).Packed.GetValue()); n < 7000 || size > 3<<20 {
		t.Errorf("%d orders take %d bytes", n, size)
	}
}
