package envoy

import (
	corev3 "github.com/envoyproxy/go-control-plane/envoy/config/core/v3"
	rbacv3 "github.com/envoyproxy/go-control-plane/envoy/config/rbac/v3"
	matcherv3 "github.com/envoyproxy/go-control-plane/envoy/type/matcher/v3"
	"google.golang.org/protobuf/proto"
)

// Names of the ECDS extensions that only the agent's own listeners use.
const PrecheckDeny, PrecheckAllow = "chancery.tcp.precheck_deny", "chancery.tcp.precheck_allow"

// NamesKey is the filter state with the DNS names of the caller's certificate, each between commas. A caller without
// a certificate lacks it.
const NamesKey = "chancery-names"

// Served returns all extensions that an agent serves: those of Config.ECDS, and PrecheckDeny and PrecheckAllow.
func (c *Config) Served() (map[string]*corev3.TypedExtensionConfig, error) {
	all, err := c.ECDS()
	if err != nil {
		return nil, err
	}
	denied, _ := c.tcp.single()
	for name, f := range map[string]filter{
		PrecheckDeny:  precheck(rbacv3.RBAC_DENY, denied, c.tcp.deny.active),
		PrecheckAllow: precheck(rbacv3.RBAC_ALLOW, c.tcp.allow.active),
	} {
		config, err := f.config(false)
		if err != nil {
			return nil, err
		}
		all[name] = &corev3.TypedExtensionConfig{Name: name, TypedConfig: config}
	}
	return all, nil
}

// precheck returns a copy of TCP rules for an internal connection, which has its caller in the filter state; see
// policy/wasm/precheck. It cannot test a server name or metadata, and leaves those to the filters of the client's own
// connection. Such a test is replaced by the constant that allows more, so the precheck denies nothing that those
// filters allow.
func precheck(action rbacv3.RBAC_Action, all ...map[string]*rbacv3.Policy) filter {
	unknown := func(m proto.Message) bool {
		p := m.(*rbacv3.Permission)
		//lint:ignore SA1019 the compiler writes this field, as Istio does
		return p.GetRequestedServerName() != nil || p.GetMetadata() != nil
	}
	copied := map[string]*rbacv3.Policy{}
	for _, policies := range all {
		for name, p := range policies {
			p = proto.CloneOf(p)
			simplifyPermissions(unknown, action == rbacv3.RBAC_ALLOW, p.Permissions...)
			adaptToState(precheckCaller, p.Principals...)
			copied[name] = p
		}
	}
	return filter{kind: "rbac", rules: set(action, copied)}
}

// precheckCaller translates a test of the certificate's names into one of the filter state. A nil name, or one that
// matches anything, requires only that the caller has a certificate. An exact name or a suffix may match the SPIFFE ID
// or a DNS name; any other matcher is tried only on the SPIFFE ID.
func precheckCaller(name *matcherv3.StringMatcher) *rbacv3.Principal {
	uri := inState(WaypointPeerKey, name)
	switch {
	case name == nil || name.GetSafeRegex().GetRegex() == anything:
		return inState(NamesKey, prefix(","))
	case name.GetExact() != "":
		return orIDs([]*rbacv3.Principal{uri, inState(NamesKey, contains(","+name.GetExact()+","))})
	case name.GetSuffix() != "":
		return orIDs([]*rbacv3.Principal{uri, inState(NamesKey, contains(name.GetSuffix()+","))})
	}
	return uri
}
