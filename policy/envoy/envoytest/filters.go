package envoytest

import (
	"errors"
	"fmt"
	"maps"
	"math"
	"slices"
	"strconv"
	"strings"

	rbacv3 "github.com/envoyproxy/go-control-plane/envoy/config/rbac/v3"
	extauthzv3 "github.com/envoyproxy/go-control-plane/envoy/extensions/filters/http/ext_authz/v3"
	jwtv3 "github.com/envoyproxy/go-control-plane/envoy/extensions/filters/http/jwt_authn/v3"
	luav3 "github.com/envoyproxy/go-control-plane/envoy/extensions/filters/http/lua/v3"
	httprbacv3 "github.com/envoyproxy/go-control-plane/envoy/extensions/filters/http/rbac/v3"
	routerv3 "github.com/envoyproxy/go-control-plane/envoy/extensions/filters/http/router/v3"
	netextauthzv3 "github.com/envoyproxy/go-control-plane/envoy/extensions/filters/network/ext_authz/v3"
	netrbacv3 "github.com/envoyproxy/go-control-plane/envoy/extensions/filters/network/rbac/v3"
	tcpproxyv3 "github.com/envoyproxy/go-control-plane/envoy/extensions/filters/network/tcp_proxy/v3"
	matcherv3 "github.com/envoyproxy/go-control-plane/envoy/type/matcher/v3"
	typev3 "github.com/envoyproxy/go-control-plane/envoy/type/v3"
	"google.golang.org/protobuf/types/known/anypb"

	"github.com/chancery-project/chancery/policy"
	"github.com/chancery-project/chancery/policy/gateway"
)

// Metadata namespaces of the filters, whatever the filters are named.
const (
	jwtFilter     = "envoy.filters.http.jwt_authn"
	httpRBAC      = "envoy.filters.http.rbac"
	networkRBAC   = "envoy.filters.network.rbac"
	terminalEcho  = "type.googleapis.com/envoy.extensions.filters.network.echo.v3.Echo"
	statusDenied  = 403
	statusNoToken = 401
)

// filter runs one HTTP or network filter, which it recognizes by the type of its configuration.
func (t *traffic) filter(name string, a *anypb.Any) error {
	if a == nil {
		return errors.New("its configuration is missing: it is discovered, or empty")
	}
	if a.GetTypeUrl() == terminalEcho {
		return nil
	}
	m, err := a.UnmarshalNew()
	if err != nil {
		return err
	}
	switch m := m.(type) {
	case *httprbacv3.RBAC:
		if m.GetMatcher() != nil || m.GetShadowMatcher() != nil {
			return errors.New("matcher trees are not supported")
		}
		return t.rbac(name, httpRBAC, m.GetRules(), m.GetShadowRules(), m.GetShadowRulesStatPrefix())
	case *netrbacv3.RBAC:
		if m.GetMatcher() != nil || m.GetShadowMatcher() != nil {
			return errors.New("matcher trees are not supported")
		}
		return t.rbac(name, networkRBAC, m.GetRules(), m.GetShadowRules(), m.GetShadowRulesStatPrefix())
	case *luav3.Lua:
		return t.decode(m.GetDefaultSourceCode().GetInlineString())
	case *jwtv3.JwtAuthentication:
		return t.jwt(m)
	case *extauthzv3.ExtAuthz:
		if m.GetFilterEnabled() != nil {
			on, err := certain(m.GetFilterEnabled().GetDefaultValue())
			if err != nil || !on {
				return err
			}
		}
		if m.GetDenyAtDisable() != nil || (len(m.GetAllowedHeaders().GetPatterns()) > 0 && m.GetGrpcService() == nil && m.GetHttpService() == nil) {
			return errors.New("deny_at_disable, or a missing service, is not supported")
		}
		provider := m.GetGrpcService().GetEnvoyGrpc().GetClusterName()
		if h := m.GetHttpService(); h != nil {
			provider = h.GetServerUri().GetCluster()
		}
		return t.extAuthz(name, m.GetFilterEnabledMetadata(), provider)
	case *netextauthzv3.ExtAuthz:
		return t.extAuthz(name, m.GetFilterEnabledMetadata(), m.GetGrpcService().GetEnvoyGrpc().GetClusterName())
	case *routerv3.Router, *tcpproxyv3.TcpProxy:
		return nil
	}
	return fmt.Errorf("%s is not supported", a.GetTypeUrl())
}

// decode stands in for the only script that policies use. The tests with a real Envoy compare the two.
func (t *traffic) decode(script string) error {
	if script != gateway.DecodeScript {
		return errors.New("a script other than the decoder is not supported")
	}
	path, _, _ := strings.Cut(t.path, "?")
	for name, form := range gateway.Forms(path) {
		parts := map[string]any{gateway.WholePath: form}
		for i, segment := range strings.Split(form, "/")[1:] {
			parts[strconv.Itoa(i+1)] = segment
		}
		t.set(gateway.PathMetadata, name, parts)
	}
	return nil
}

// certain returns true for a fraction of 100% and false for 0. Any other is an error, because the outcome would be
// random.
func certain(f *typev3.FractionalPercent) (bool, error) {
	switch f.GetNumerator() {
	case 0:
		return false, nil
	case map[typev3.FractionalPercent_DenominatorType]uint32{0: 100, 1: 10000, 2: 1000000}[f.GetDenominator()]:
		return true, nil
	}
	return false, fmt.Errorf("a fraction of requests (%v) is not supported", f)
}

// extAuthz applies the query's External answer, if the filter's metadata condition holds or it has none.
func (t *traffic) extAuthz(name string, enabled *matcherv3.MetadataMatcher, provider string) error {
	if provider == "" {
		return errors.New("it names no cluster to call")
	}
	if enabled != nil {
		on, err := t.metadata(enabled)
		if err != nil || !on {
			return err
		}
	}
	switch t.External {
	case policy.ExternalAllows:
	case policy.ExternalDenies:
		t.result.deny(name, statusDenied)
	default:
		if t.result.Outcome != policy.NeedsExternal {
			t.result.Outcome = policy.NeedsExternal
			t.result.Provider = provider
		}
	}
	return nil
}

// rbac runs an RBAC filter. It records the result of the shadow rules in the metadata namespace as, under keys that
// start with prefix, and then enforces the real rules.
func (t *traffic) rbac(name, as string, rules, shadow *rbacv3.RBAC, prefix string) error {
	if shadow != nil {
		allowed, id, err := t.engine(shadow)
		if err != nil {
			return err
		}
		verdict := "denied"
		if allowed {
			verdict = "allowed"
		}
		t.set(as, prefix+"shadow_engine_result", verdict)
		if id != "" {
			t.set(as, prefix+"shadow_effective_policy_id", id)
		}
	}
	if rules == nil {
		return nil
	}
	allowed, id, err := t.engine(rules)
	switch {
	case err != nil:
		return err
	case rules.GetAction() == rbacv3.RBAC_LOG:
		if id != "" {
			t.result.Logged = append(t.result.Logged, id)
		}
	case !allowed:
		t.result.deny(name+" "+id, statusDenied)
	}
	return nil
}

// engine evaluates RBAC rules and returns the first matching policy by name.
func (t *traffic) engine(r *rbacv3.RBAC) (allowed bool, id string, err error) {
	for _, name := range slices.Sorted(maps.Keys(r.GetPolicies())) {
		ok, err := t.policy(r.GetPolicies()[name])
		if err != nil {
			return false, "", fmt.Errorf("policy %s: %w", name, err)
		}
		if ok {
			return r.GetAction() != rbacv3.RBAC_DENY, name, nil
		}
	}
	return r.GetAction() != rbacv3.RBAC_ALLOW, "", nil
}

func (t *traffic) policy(p *rbacv3.Policy) (bool, error) {
	if p.GetCondition() != nil || p.GetCheckedCondition() != nil || p.GetCelConfig() != nil {
		return false, errors.New("CEL conditions are not supported")
	}
	if len(p.GetPermissions()) == 0 || len(p.GetPrincipals()) == 0 {
		return false, errors.New("no permissions or no principals: Envoy rejects such a policy")
	}
	if ok, err := some(p.GetPermissions(), t.permission); err != nil || !ok {
		return false, err
	}
	return some(p.GetPrincipals(), t.principal)
}

// some and all stop at the first error, as well as at the first deciding result.
func some[M any](of []M, f func(M) (bool, error)) (bool, error) {
	for _, m := range of {
		if ok, err := f(m); ok || err != nil {
			return ok, err
		}
	}
	return false, nil
}

func all[M any](of []M, f func(M) (bool, error)) (bool, error) {
	for _, m := range of {
		if ok, err := f(m); !ok || err != nil {
			return ok, err
		}
	}
	return true, nil
}

func not(ok bool, err error) (bool, error) { return !ok && err == nil, err }

var errEmpty = errors.New("empty match list: Envoy rejects such a rule")

func (t *traffic) permission(p *rbacv3.Permission) (bool, error) {
	switch r := p.GetRule().(type) {
	case *rbacv3.Permission_AndRules:
		if len(r.AndRules.GetRules()) == 0 {
			return false, errEmpty
		}
		return all(r.AndRules.GetRules(), t.permission)
	case *rbacv3.Permission_OrRules:
		if len(r.OrRules.GetRules()) == 0 {
			return false, errEmpty
		}
		return some(r.OrRules.GetRules(), t.permission)
	case *rbacv3.Permission_NotRule:
		return not(t.permission(r.NotRule))
	case *rbacv3.Permission_Any:
		return true, nil
	case *rbacv3.Permission_Header:
		return t.header(r.Header)
	case *rbacv3.Permission_UrlPath:
		return t.urlPath(r.UrlPath)
	case *rbacv3.Permission_UriTemplate:
		return t.uriTemplate(r.UriTemplate)
	case *rbacv3.Permission_DestinationIp:
		return inRange(r.DestinationIp, t.Destination.Addr())
	case *rbacv3.Permission_DestinationPort:
		return r.DestinationPort == uint32(t.Destination.Port()), nil
	case *rbacv3.Permission_DestinationPortRange:
		port := int32(t.Destination.Port())
		return r.DestinationPortRange.GetStart() <= port && port < r.DestinationPortRange.GetEnd(), nil
	case *rbacv3.Permission_Metadata:
		//lint:ignore SA1019 the compiler writes this field, as Istio does
		return t.metadata(r.Metadata)
	case *rbacv3.Permission_SourcedMetadata:
		return t.sourced(r.SourcedMetadata)
	case *rbacv3.Permission_RequestedServerName:
		return matchString(r.RequestedServerName, lower(t.Peer.ServerName))
	}
	return false, fmt.Errorf("permission type %T is not supported", p.GetRule())
}

func (t *traffic) principal(p *rbacv3.Principal) (bool, error) {
	switch r := p.GetIdentifier().(type) {
	case *rbacv3.Principal_AndIds:
		if len(r.AndIds.GetIds()) == 0 {
			return false, errEmpty
		}
		return all(r.AndIds.GetIds(), t.principal)
	case *rbacv3.Principal_OrIds:
		if len(r.OrIds.GetIds()) == 0 {
			return false, errEmpty
		}
		return some(r.OrIds.GetIds(), t.principal)
	case *rbacv3.Principal_NotId:
		return not(t.principal(r.NotId))
	case *rbacv3.Principal_Any:
		return true, nil
	case *rbacv3.Principal_Authenticated_:
		return t.authenticated(r.Authenticated.GetPrincipalName())
	case *rbacv3.Principal_DirectRemoteIp:
		return inRange(r.DirectRemoteIp, t.Peer.Source)
	case *rbacv3.Principal_RemoteIp:
		return inRange(r.RemoteIp, t.remote)
	case *rbacv3.Principal_Header:
		return t.header(r.Header)
	case *rbacv3.Principal_UrlPath:
		return t.urlPath(r.UrlPath)
	case *rbacv3.Principal_Metadata:
		//lint:ignore SA1019 the compiler writes this field, as Istio does
		return t.metadata(r.Metadata)
	case *rbacv3.Principal_SourcedMetadata:
		return t.sourced(r.SourcedMetadata)
	}
	return false, fmt.Errorf("principal type %T is not supported", p.GetIdentifier())
}

// authenticated matches any TLS connection if there is no name. Otherwise it tries the URI SAN, the DNS SAN and the
// subject, which is empty in SVIDs and without a certificate.
func (t *traffic) authenticated(name *matcherv3.StringMatcher) (bool, error) {
	if !t.tls() || name == nil {
		return t.tls(), nil
	}
	names := []string{t.Peer.DNS, ""}
	if !t.Peer.ID.IsZero() {
		names = append(names, t.Peer.ID.String())
	}
	return some(names, func(s string) (bool, error) { return matchString(name, s) })
}

func (t *traffic) sourced(s *rbacv3.SourcedMetadata) (bool, error) {
	if s.GetMetadataSource() != rbacv3.MetadataSource_DYNAMIC {
		return false, errors.New("route metadata is not supported")
	}
	return t.metadata(s.GetMetadataMatcher())
}

// metadata matches dynamic metadata. A missing value matches only an absence match.
func (t *traffic) metadata(m *matcherv3.MetadataMatcher) (bool, error) {
	var v any
	in, ok := t.result.Metadata[m.GetFilter()]
	if ok {
		v = in
	}
	for _, s := range m.GetPath() {
		fields, isStruct := v.(map[string]any)
		v = nil
		if isStruct {
			v = fields[s.GetKey()]
		}
	}
	ok, err := matchValue(m.GetValue(), v)
	return ok != m.GetInvert() && err == nil, err
}

func matchValue(m *matcherv3.ValueMatcher, v any) (bool, error) {
	switch p := m.GetMatchPattern().(type) {
	case *matcherv3.ValueMatcher_StringMatch:
		s, ok := v.(string)
		if !ok {
			return false, checkString(p.StringMatch)
		}
		return matchString(p.StringMatch, s)
	case *matcherv3.ValueMatcher_ListMatch:
		if p.ListMatch.GetOneOf() == nil {
			return false, errors.New("a list match other than one_of is not supported")
		}
		list, _ := v.([]any)
		return some(list, func(e any) (bool, error) { return matchValue(p.ListMatch.GetOneOf(), e) })
	case *matcherv3.ValueMatcher_OrMatch:
		return some(p.OrMatch.GetValueMatchers(), func(m *matcherv3.ValueMatcher) (bool, error) { return matchValue(m, v) })
	case *matcherv3.ValueMatcher_PresentMatch:
		return v != nil && p.PresentMatch, nil
	case *matcherv3.ValueMatcher_BoolMatch:
		b, ok := v.(bool)
		return ok && b == p.BoolMatch, nil
	case *matcherv3.ValueMatcher_DoubleMatch:
		f, ok := v.(float64)
		if p.DoubleMatch.GetRange() != nil {
			return ok && p.DoubleMatch.GetRange().GetStart() <= f && f < p.DoubleMatch.GetRange().GetEnd(), nil
		}
		return ok && math.Abs(f-p.DoubleMatch.GetExact()) == 0, nil
	}
	return false, fmt.Errorf("value match type %T is not supported", m.GetMatchPattern())
}
