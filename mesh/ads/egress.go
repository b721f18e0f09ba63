package ads

import (
	"fmt"
	"iter"
	"net/netip"
	"slices"
	"strings"

	corev3 "github.com/envoyproxy/go-control-plane/envoy/config/core/v3"
	listenerv3 "github.com/envoyproxy/go-control-plane/envoy/config/listener/v3"
	rbacv3 "github.com/envoyproxy/go-control-plane/envoy/config/rbac/v3"
	routev3 "github.com/envoyproxy/go-control-plane/envoy/config/route/v3"
	httprbacv3 "github.com/envoyproxy/go-control-plane/envoy/extensions/filters/http/rbac/v3"
	tcprbacv3 "github.com/envoyproxy/go-control-plane/envoy/extensions/filters/network/rbac/v3"
	inputsv3 "github.com/envoyproxy/go-control-plane/envoy/extensions/matching/common_inputs/network/v3"
	matcherv3 "github.com/envoyproxy/go-control-plane/envoy/type/matcher/v3"
	"google.golang.org/protobuf/types/known/anypb"

	"github.com/chancery-project/chancery/mesh"
)

// This file makes a proxy serve as Kuma's egress. Mesh clients connect to it with mTLS, and name a backend of an
// external destination by SNI. The egress checks the client's permission, and connects to that backend.

// egressPrefix starts the names of the listener and the clusters of Kuma's egress.
const egressPrefix = "egress|"

// egressBuilder builds the listener, the clusters and the routes of Kuma's egress.
type egressBuilder struct {
	proxy    *Proxy
	trust    Trust
	logs     *inboundLogger
	backends iter.Seq2[*mesh.Destination, *mesh.Backend]
}

func newEgressBuilder(in *proxyInputs) *egressBuilder {
	return &egressBuilder{proxy: in.proxy, trust: in.trust, logs: newInboundLogger(in), backends: in.egressBackends}
}

// addTo adds a cluster for each backend, and a listener that selects one by the server name.
func (e *egressBuilder) addTo(r *resources, port uint16) {
	ips := e.proxy.IPs
	if len(ips) == 0 {
		ips = []netip.Addr{netip.IPv4Unspecified()}
	}
	address := netip.AddrPortFrom(ips[0], port)
	l := &listenerv3.Listener{
		Name: egressPrefix + address.String(), Address: addressOf(address), StatPrefix: "egress",
		TrafficDirection: corev3.TrafficDirection_INBOUND,
		ListenerFilters:  []*listenerv3.ListenerFilter{tlsInspector()},
	}
	for _, ip := range ips[1:] {
		l.AdditionalAddresses = append(l.AdditionalAddresses,
			&listenerv3.AdditionalAddress{Address: addressOf(netip.AddrPortFrom(ip, port))})
	}
	byName := map[string]*onMatch{}
	for d, b := range e.backends {
		cluster := egressPrefix + b.Name
		direct := &mesh.Port{Endpoints: []mesh.Endpoint{{Address: b.Address, Port: b.Port, Backend: b.Name}}}
		r.clusters = append(r.clusters, newResource(cluster, externalCluster(cluster, d, direct, e.trust)))
		chain := e.chain(b, cluster, d.External.Report)
		l.FilterChains = append(l.FilterChains, chain)
		byName[b.SNI()] = useChain(chain.Name)
	}
	l.FilterChainMatcher = byValue(input("name", &inputsv3.ServerNameInput{}), byName, nil)
	r.addReachable(e.proxy, l)
}

// chain returns a backend's chain.
func (e *egressBuilder) chain(b *mesh.Backend, cluster string, report bool) *listenerv3.FilterChain {
	chain := func(filters ...*listenerv3.Filter) *listenerv3.FilterChain {
		return &listenerv3.FilterChain{
			Name: b.Name, Filters: filters, TransportSocket: meshServer(e.trust, e.proxy.clientRoots()),
		}
	}
	stats := "egress_" + strings.ReplaceAll(b.Name, ".", "_")
	logs := e.logs.chainLogs(egressLogChain, false)
	rules, shadow := egressAccess(b, report)
	closeDenied := networkFilter("rbac", &tcprbacv3.RBAC{StatPrefix: stats + ".", Rules: rules, ShadowRules: shadow})
	if b.Protocol == mesh.TCP {
		return chain(closeDenied, networkFilter("tcp", tcpProxy(stats, cluster, logs)))
	}
	nobody := &httprbacv3.RBAC{Rules: &rbacv3.RBAC{Action: rbacv3.RBAC_ALLOW}} // for a backend that has lost its routes
	m := httpProxy(stats, cluster, logs, httpFilter("rbac", nobody))
	trustClients(m, localWindow)
	setEarly(m, "cluster", clusterHeader, cluster)
	m.RouteSpecifier = routesFromAgent(egressPrefix)
	if b.CloseDenied {
		return chain(closeDenied, networkFilter("http", m))
	}
	return chain(networkFilter("http", m))
}

// routes returns the routes of all HTTP backends, each with its permissions. Those are not in the filter chains,
// because a pooled connection keeps its chain, but follows the routes.
func (e *egressBuilder) routes() *routev3.RouteConfiguration {
	var all []*routev3.Route
	for d, b := range e.backends {
		if b.Protocol == mesh.TCP {
			continue
		}
		cluster := egressPrefix + b.Name
		access := new(httprbacv3.RBAC)
		access.Rules, access.ShadowRules = egressAccess(b, d.External.Report)
		if b.CloseDenied {
			access.ShadowRules = nil // the network filter counts them
		}
		for _, r := range routesTo(cluster, false).RouteConfig.VirtualHosts[0].Routes {
			r.Match.Headers = []*routev3.HeaderMatcher{headerIs(clusterHeader, cluster)}
			r.TypedPerFilterConfig = map[string]*anypb.Any{"rbac": pack(&httprbacv3.RBACPerRoute{Rbac: access})}
			all = append(all, r)
		}
	}
	config := routes(all...).RouteConfig
	config.Name = egressPrefix
	config.RequestHeadersToRemove = []string{clusterHeader}
	return config
}

// egressAccess returns the rules that a backend enforces, and those that it only counts. Either may be nil.
func egressAccess(b *mesh.Backend, report bool) (rules, shadow *rbacv3.RBAC) {
	if report || slices.ContainsFunc(b.Access, func(r mesh.AccessRule) bool { return r.Shadow }) {
		shadow = egressRules(b, true)
	}
	if !report {
		rules = egressRules(b, false)
	}
	return rules, shadow
}

// egressRules compiles a backend's ordered rules: each one that allows does so unless an earlier one denies. With
// shadow, the rules marked Shadow deny.
func egressRules(b *mesh.Backend, shadow bool) *rbacv3.RBAC {
	out := &rbacv3.RBAC{Action: rbacv3.RBAC_ALLOW, Policies: map[string]*rbacv3.Policy{}}
	// unless has the negation of each denying rule so far.
	var unless []*rbacv3.Principal
	for i, r := range b.Access {
		// The IDs that one of the rule's prefixes covers need no matcher of their own.
		ids := slices.DeleteFunc(slices.Concat(r.IDs, r.Peers), r.HasPrefixOf)
		if len(ids)+len(r.Prefixes) == 0 {
			continue
		}
		peers := anyOf(ids, r.Prefixes)
		if r.Deny || (shadow && r.Shadow) {
			unless = append(unless, &rbacv3.Principal{Identifier: &rbacv3.Principal_NotId{NotId: peers}})
			continue
		}
		out.Policies[fmt.Sprintf("%s #%d", r.By, i)] = &rbacv3.Policy{
			Permissions: []*rbacv3.Permission{{Rule: &rbacv3.Permission_Any{Any: true}}},
			Principals: []*rbacv3.Principal{{Identifier: &rbacv3.Principal_AndIds{
				AndIds: &rbacv3.Principal_Set{Ids: append(slices.Clone(unless), peers)},
			}}},
		}
	}
	return out
}

// anyOf matches peers by the patterns and prefixes of a mesh.AccessRule. A pattern that ends with a slash is a prefix
// too.
func anyOf(patterns, prefixes []string) *rbacv3.Principal {
	set := new(rbacv3.Principal_Set)
	for i, p := range slices.Concat(patterns, prefixes) {
		name := exactly(p)
		if i >= len(patterns) || strings.HasSuffix(p, "/") {
			name.MatchPattern = &matcherv3.StringMatcher_Prefix{Prefix: p}
		}
		set.Ids = append(set.Ids, &rbacv3.Principal{Identifier: &rbacv3.Principal_Authenticated_{
			Authenticated: &rbacv3.Principal_Authenticated{PrincipalName: name},
		}})
	}
	return &rbacv3.Principal{Identifier: &rbacv3.Principal_OrIds{OrIds: set}}
}
