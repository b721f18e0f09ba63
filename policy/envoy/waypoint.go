package envoy

import (
	"fmt"

	xdscorev3 "github.com/cncf/xds/go/xds/core/v3"
	listenerv3 "github.com/envoyproxy/go-control-plane/envoy/config/listener/v3"
	rbacv3 "github.com/envoyproxy/go-control-plane/envoy/config/rbac/v3"
	_ "github.com/envoyproxy/go-control-plane/envoy/extensions/filters/listener/proxy_protocol/v3" // for listener
	_ "github.com/envoyproxy/go-control-plane/envoy/extensions/filters/network/rbac/v3"
	_ "github.com/envoyproxy/go-control-plane/envoy/extensions/filters/network/set_filter_state/v3"
	matcherv3 "github.com/envoyproxy/go-control-plane/envoy/type/matcher/v3"
	"google.golang.org/protobuf/encoding/protojson"
)

// Keys of the filter state with the caller's SPIFFE ID and IP address. They are also those of the gRPC metadata for
// CUSTOM providers.
const (
	WaypointPeerKey, WaypointSourceKey = "chancery-peer", "chancery-source"
	// AddressKey has the address in the form that RBAC can match.
	AddressKey = "chancery-address"
)

// waypointListener holds the filters of WaypointFilters, in JSON. The listener filter reads the PROXY header, in which
// ztunnel sends the caller's identity as a TLV of type 208. The filter "caller" copies the identity and address into
// the filter state, and "identified" closes a connection without a SPIFFE ID.
const waypointListener = `{
  "listenerFilters": [{"name": "ztunnel", "typedConfig": {"@type": "%[1]s.listener.proxy_protocol.v3.ProxyProtocol",
    "rules": [{"tlvType": 208, "onTlvPresent": {"metadataNamespace": "ztunnel", "key": "peer"}}]}}],
  "defaultFilterChain": {"filters": [
    {"name": "caller", "typedConfig": {"@type": "%[1]s.network.set_filter_state.v3.Config", "onNewConnection": [%s, %s, %s]}},
    {"name": "identified", "typedConfig": {"@type": "%[1]s.network.rbac.v3.RBAC", "statPrefix": "waypoint.",
      "rules": {"policies": {"identified": {"permissions": [{"any": true}],
        "principals": [{"filterState": {"key": %[5]q, "stringMatch": {"prefix": "spiffe://"}}}]}}}}}]}}`

// WaypointFilters returns the listener filter that reads the header, and the network filters that must start each
// chain. They close a connection without an identity.
func WaypointFilters() (*listenerv3.ListenerFilter, []*listenerv3.Filter) {
	state := func(key, factory, format string) string {
		return fmt.Sprintf(`{"objectKey": %q, "factoryKey": %q, "formatString": {"textFormatSource": {"inlineString": %q}}}`,
			key, factory, format)
	}
	const source = "%DOWNSTREAM_REMOTE_ADDRESS_WITHOUT_PORT%"
	l := new(listenerv3.Listener)
	if err := protojson.Unmarshal(fmt.Appendf(nil, waypointListener, "type.googleapis.com/envoy.extensions.filters",
		state(WaypointPeerKey, "envoy.string", "%DYNAMIC_METADATA(ztunnel:peer)%"),
		state(WaypointSourceKey, "envoy.string", source),
		state(AddressKey, "envoy.network.ip", source), WaypointPeerKey), l); err != nil {
		panic("waypoint: " + err.Error()) // the text is constant
	}
	return l.ListenerFilters[0], l.DefaultFilterChain.Filters
}

// waypointCaller tests the identity from ztunnel's PROXY header. A nil name asks only for TLS, which every caller has
// used.
func waypointCaller(name *matcherv3.StringMatcher) *rbacv3.Principal {
	if name == nil {
		return anyPrincipal(true)
	}
	return inState(WaypointPeerKey, name)
}

func inState(key string, text *matcherv3.StringMatcher) *rbacv3.Principal {
	return &rbacv3.Principal{Identifier: &rbacv3.Principal_FilterState{FilterState: &matcherv3.FilterStateMatcher{
		Key: key, Matcher: &matcherv3.FilterStateMatcher_StringMatch{StringMatch: text},
	}}}
}

// adaptToState rewrites principals in place, so that they test the filter state instead of the certificate or the
// connection's source address. caller returns the replacement for a test of the certificate's names.
func adaptToState(caller func(name *matcherv3.StringMatcher) *rbacv3.Principal, all ...*rbacv3.Principal) {
	for _, p := range all {
		switch id := p.GetIdentifier().(type) {
		case *rbacv3.Principal_AndIds:
			adaptToState(caller, id.AndIds.GetIds()...)
		case *rbacv3.Principal_OrIds:
			adaptToState(caller, id.OrIds.GetIds()...)
		case *rbacv3.Principal_NotId:
			adaptToState(caller, id.NotId)
		case *rbacv3.Principal_Authenticated_:
			p.Identifier = caller(id.Authenticated.GetPrincipalName()).Identifier
		case *rbacv3.Principal_DirectRemoteIp:
			in := &matcherv3.AddressMatcher{Ranges: []*xdscorev3.CidrRange{
				{AddressPrefix: id.DirectRemoteIp.AddressPrefix, PrefixLen: id.DirectRemoteIp.PrefixLen},
			}}
			p.Identifier = &rbacv3.Principal_FilterState{FilterState: &matcherv3.FilterStateMatcher{
				Key: AddressKey, Matcher: &matcherv3.FilterStateMatcher_AddressMatch{AddressMatch: in},
			}}
		}
	}
}
