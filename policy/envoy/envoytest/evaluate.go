// Package envoytest predicts what Envoy does with a connection or request from its configuration alone: filter chains,
// TLS, path normalization, jwt_authn, RBAC with shadow rules, and ext_authz. It is written from Envoy's documentation
// and the observed behavior of Envoy 1.40, so that tests can check the compiler and Decide against code that shares
// nothing with either.
//
// Unsupported configuration is an error, never a decision. The package uses only the query and outcome types of policy,
// does not import the compiler, and is not used in production.
package envoytest

import (
	"errors"
	"fmt"
	"net/netip"
	"slices"
	"strings"
	"time"

	listenerv3 "github.com/envoyproxy/go-control-plane/envoy/config/listener/v3"
	hcmv3 "github.com/envoyproxy/go-control-plane/envoy/extensions/filters/network/http_connection_manager/v3"
	tlsv3 "github.com/envoyproxy/go-control-plane/envoy/extensions/transport_sockets/tls/v3"
	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/types/known/anypb"

	"github.com/chancery-project/chancery/internal/collect"
	"github.com/chancery-project/chancery/policy"
)

// Options configures an evaluation. The zero value trusts the query's token result and client address.
type Options struct {
	// Wire extracts tokens and the client address from the request's headers, cookies and parameters, as Envoy does.
	// The query's Claims, BadToken and, for HTTP, Remote are then ignored.
	Wire bool
	// Now is the time at which tokens are verified.
	Now time.Time
	// ALPN is what the client offers. Default: a mesh client's, if the peer has an identity.
	ALPN []string
	// TLS says that the client speaks TLS though it has no identity.
	TLS bool
}

// Result is what Envoy does.
type Result struct {
	Outcome policy.Outcome
	// By is the filter and policy that denied, or "handshake", "no chain" or "path". It is empty if nothing denied.
	By string
	// Provider is the cluster that ext_authz asks.
	Provider string
	// Status is the HTTP status of a denial (400, 401 or 403), or 0.
	Status int
	// Logged names a policy of each RBAC filter with action LOG that matched.
	Logged []string
	// Metadata that filters have set: what shadow rules would have done, and claims.
	Metadata map[string]map[string]any
}

func (r *Result) deny(by string, status int) {
	r.Outcome = policy.Denied
	r.By = by
	r.Status = status
	r.Provider = ""
}

// traffic is a request, or a connection, on its way through filters.
type traffic struct {
	policy.Query
	o       Options
	http    bool
	path    string // after normalisation, with its query
	headers map[string][]string
	remote  netip.Addr // the client's address, as Envoy determined it
	result  *Result
}

// begin returns the state of a query before the first filter. The outcome is Allowed until a filter changes it.
func begin(q policy.Query, o Options, http bool) (*traffic, error) {
	t := &traffic{Query: q, o: o, http: http, remote: q.Peer.Remote, result: &Result{Outcome: policy.Allowed, Metadata: map[string]map[string]any{}}}
	if !t.remote.IsValid() {
		t.remote = q.Peer.Source
	}
	for filter, values := range q.Peer.Metadata {
		for key, v := range values {
			t.set(filter, key, v)
		}
	}
	if !http {
		return t, nil
	}
	if q.Request == nil {
		return nil, errors.New("HTTP query has no request")
	}
	t.path = q.Request.Path
	t.headers = q.Request.Headers
	if q.Request.Claims != nil && !o.Wire {
		t.set(jwtFilter, "payload", map[string]any(q.Request.Claims))
	}
	return t, nil
}

// set stores a value in a filter's dynamic metadata.
func (t *traffic) set(filter, key string, v any) {
	t.result.Metadata[filter] = collect.Put(t.result.Metadata[filter], key, v)
}

func (t *traffic) denied() bool { return t.result.Outcome == policy.Denied }

// Listener says what a listener does with a query's connection, and with its request if the chain is one of HTTP.
func Listener(l *listenerv3.Listener, q policy.Query, o Options) (Result, error) {
	chains := l.GetFilterChains()
	if d := l.GetDefaultFilterChain(); d != nil {
		return Result{}, errors.New("a default filter chain is not supported")
	}
	c, err := choose(chains, q, o)
	if err != nil {
		return Result{}, err
	}
	if c == nil {
		return Result{Outcome: policy.Denied, By: "no chain"}, nil
	}
	ok, err := handshake(c, &q, o)
	if err != nil {
		return Result{}, fmt.Errorf("chain %s: %w", c.GetName(), err)
	}
	if !ok {
		return Result{Outcome: policy.Denied, By: "handshake"}, nil
	}
	return network(c.GetFilters(), q, o)
}

func hasCertificate(p policy.Peer) bool { return !p.ID.IsZero() || p.DNS != "" }

func (t *traffic) tls() bool { return t.Peer.TLS || hasCertificate(t.Peer) }

// client returns what the inspectors learn from a client's first bytes.
func client(q policy.Query, o Options) (transport string, alpn []string) {
	switch {
	case len(o.ALPN) > 0:
		return "tls", o.ALPN
	case hasCertificate(q.Peer) && q.Request != nil:
		return "tls", []string{"istio-http/1.1", "istio", "http/1.1"}
	case hasCertificate(q.Peer):
		return "tls", []string{"istio-peer-exchange", "istio"}
	case o.TLS || q.Peer.TLS:
		return "tls", nil
	case q.Request != nil:
		return "raw_buffer", []string{"http/1.1"} // as the HTTP inspector says
	}
	return "raw_buffer", nil
}

// choose returns the chain for a connection, or nil if Envoy closes it. Envoy applies each criterion in turn, keeping
// the chains that name the connection's value or else those that name none, and never backtracks.
func choose(chains []*listenerv3.FilterChain, q policy.Query, o Options) (*listenerv3.FilterChain, error) {
	for _, c := range chains {
		m := proto.CloneOf(c.GetFilterChainMatch())
		if m != nil {
			m.TransportProtocol = ""
			m.ApplicationProtocols = nil
			m.DestinationPort = nil
			m.ServerNames = nil
			if !proto.Equal(m, &listenerv3.FilterChainMatch{}) {
				return nil, fmt.Errorf("chain %s: match %v is not supported", c.GetName(), m)
			}
		}
	}
	transport, alpn := client(q, o)
	narrow := func(exact, unset func(*listenerv3.FilterChainMatch) bool) {
		for _, want := range []func(*listenerv3.FilterChainMatch) bool{exact, unset} {
			if of := slices.DeleteFunc(slices.Clone(chains), func(c *listenerv3.FilterChain) bool { return !want(c.GetFilterChainMatch()) }); len(of) > 0 {
				chains = of
				return
			}
		}
		chains = nil
	}
	narrow(func(m *listenerv3.FilterChainMatch) bool {
		return m.GetDestinationPort() != nil && m.GetDestinationPort().GetValue() == uint32(q.Destination.Port())
	}, func(m *listenerv3.FilterChainMatch) bool { return m.GetDestinationPort() == nil })
	narrow(func(m *listenerv3.FilterChainMatch) bool {
		return slices.Contains(m.GetServerNames(), strings.ToLower(q.Peer.ServerName))
	}, func(m *listenerv3.FilterChainMatch) bool { return len(m.GetServerNames()) == 0 })
	narrow(func(m *listenerv3.FilterChainMatch) bool { return m.GetTransportProtocol() == transport },
		func(m *listenerv3.FilterChainMatch) bool { return m.GetTransportProtocol() == "" })
	narrow(func(m *listenerv3.FilterChainMatch) bool {
		return slices.ContainsFunc(alpn, func(a string) bool { return slices.Contains(m.GetApplicationProtocols(), a) })
	}, func(m *listenerv3.FilterChainMatch) bool { return len(m.GetApplicationProtocols()) == 0 })
	switch len(chains) {
	case 0:
		return nil, nil
	case 1:
		return chains[0], nil
	}
	return nil, fmt.Errorf("%d chains have the same match; Envoy rejects such a listener", len(chains))
}

// handshake reports whether the chain's transport socket accepts the client, and changes q.Peer to what the filters
// then know about it. Without TLS termination they see the raw bytes, and so no identity, and an HTTP request inside
// TLS fails.
func handshake(c *listenerv3.FilterChain, q *policy.Query, o Options) (ok bool, err error) {
	transport, _ := client(*q, o)
	s := c.GetTransportSocket()
	if s == nil {
		q.Peer.ID = policy.Peer{}.ID
		q.Peer.DNS = ""
		q.Peer.TLS = false
		return transport == "raw_buffer" || q.Request == nil, nil
	}
	var t tlsv3.DownstreamTlsContext
	if err := unpack(s.GetTypedConfig(), &t); err != nil {
		return false, fmt.Errorf("transport socket %s: %w", s.GetName(), err)
	}
	if transport != "tls" {
		return false, nil
	}
	common := t.GetCommonTlsContext()
	if common.GetValidationContextType() == nil {
		return false, errors.New("TLS without a validation context accepts any certificate")
	}
	if t.GetRequireClientCertificate().GetValue() && !hasCertificate(q.Peer) {
		return false, nil
	}
	q.Peer.TLS = true
	return true, nil
}

// network takes a connection through network filters.
func network(filters []*listenerv3.Filter, q policy.Query, o Options) (Result, error) {
	var before []*listenerv3.Filter
	for _, f := range filters {
		var m hcmv3.HttpConnectionManager
		if f.GetTypedConfig().MessageIs(&m) {
			if err := unpack(f.GetTypedConfig(), &m); err != nil {
				return Result{}, fmt.Errorf("filter %s: %w", f.GetName(), err)
			}
			if q.Request == nil {
				return Result{Outcome: policy.Denied, By: "not HTTP"}, nil
			}
			if r, err := TCP(before, q, o); err != nil || r.Outcome == policy.Denied {
				return r, err
			}
			return Manager(&m, q, o)
		}
		before = append(before, f)
	}
	return TCP(before, q, o)
}

// Manager says what a connection manager does with a query's request.
func Manager(m *hcmv3.HttpConnectionManager, q policy.Query, o Options) (Result, error) {
	t, err := begin(q, o, true)
	if err != nil {
		return Result{}, err
	}
	if o.Wire {
		if err := t.findRemote(m); err != nil {
			return Result{}, err
		}
	}
	if err := t.normalise(m); err != nil || t.denied() {
		return *t.result, err
	}
	return t.filters(m.GetHttpFilters())
}

// HTTP says what HTTP filters do with a query's request, whose path is taken as it is.
func HTTP(filters []*hcmv3.HttpFilter, q policy.Query, o Options) (Result, error) {
	t, err := begin(q, o, true)
	if err != nil {
		return Result{}, err
	}
	return t.filters(filters)
}

func (t *traffic) filters(filters []*hcmv3.HttpFilter) (Result, error) {
	for _, f := range filters {
		if f.GetDisabled() {
			continue
		}
		if err := t.filter(f.GetName(), f.GetTypedConfig()); err != nil {
			return Result{}, fmt.Errorf("filter %s: %w", f.GetName(), err)
		}
		if t.denied() {
			break
		}
	}
	return *t.result, nil
}

// TCP says what network filters do with a query's connection; a request that the query may have is not seen.
func TCP(filters []*listenerv3.Filter, q policy.Query, o Options) (Result, error) {
	t, err := begin(q, o, false)
	if err != nil {
		return Result{}, err
	}
	for _, f := range filters {
		if err := t.filter(f.GetName(), f.GetTypedConfig()); err != nil {
			return Result{}, fmt.Errorf("filter %s: %w", f.GetName(), err)
		}
		if t.denied() {
			break
		}
	}
	return *t.result, nil
}

// unpack is strict: a type that is not the expected one is an error.
func unpack(a *anypb.Any, m proto.Message) error {
	if a == nil {
		return errors.New("its configuration is missing")
	}
	return a.UnmarshalTo(m)
}
