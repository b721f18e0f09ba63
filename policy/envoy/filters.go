package envoy

import (
	"maps"

	corev3 "github.com/envoyproxy/go-control-plane/envoy/config/core/v3"
	listenerv3 "github.com/envoyproxy/go-control-plane/envoy/config/listener/v3"
	rbacv3 "github.com/envoyproxy/go-control-plane/envoy/config/rbac/v3"
	jwtv3 "github.com/envoyproxy/go-control-plane/envoy/extensions/filters/http/jwt_authn/v3"
	httprbacv3 "github.com/envoyproxy/go-control-plane/envoy/extensions/filters/http/rbac/v3"
	hcmv3 "github.com/envoyproxy/go-control-plane/envoy/extensions/filters/network/http_connection_manager/v3"
	tcprbacv3 "github.com/envoyproxy/go-control-plane/envoy/extensions/filters/network/rbac/v3"
	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/types/known/anypb"
	"google.golang.org/protobuf/types/known/wrapperspb"

	"github.com/chancery-project/chancery/internal/collect"
	"github.com/chancery-project/chancery/policy"
)

const (
	// Prefixes of the metadata keys under which Envoy records the results of shadow rules.
	dryRunAllow = "istio_dry_run_allow_"
	dryRunDeny  = "istio_dry_run_deny_"
	audited     = "chancery_audit_"
)

// Names of the ECDS extensions. All are always served; one with no rules has no effect.
const (
	HTTPDecode   = "chancery.http.decode"
	HTTPCustom   = "chancery.http.custom"
	HTTPExtAuthz = "chancery.http.ext_authz"
	HTTPJWT      = "chancery.http.jwt"
	HTTPAudit    = "chancery.http.audit"
	HTTPDeny     = "chancery.http.deny"
	HTTPAllow    = "chancery.http.allow"
	TCPCustom    = "chancery.tcp.custom"
	TCPExtAuthz  = "chancery.tcp.ext_authz"
	TCPAudit     = "chancery.tcp.audit"
	TCPDeny      = "chancery.tcp.deny"
	TCPAllow     = "chancery.tcp.allow"
)

// filter is an Envoy filter before it is wrapped for HTTP or TCP.
type filter struct {
	kind    string // the end of Envoy's name for it, such as "rbac"
	rules   *rbacv3.RBAC
	shadow  *rbacv3.RBAC  // rules whose result is only recorded in metadata
	prefix  string        // of the shadow rules' metadata keys
	message proto.Message // if it is not an RBAC filter
	written **anypb.Any   // cache of the encoded config; nil: not cached
}

// filters returns the stack's non-empty filters, in order.
func (s *stack) filters(http bool) []filter {
	var out []filter
	if s.decodes {
		out = append(out, s.decoder())
	}
	for _, c := range s.custom {
		if len(c.denied) > 0 {
			out = append(out, filter{kind: "rbac", rules: set(rbacv3.RBAC_DENY, c.denied)})
		}
		if len(c.asked) > 0 {
			out = append(out, asked(c.asked), filter{kind: "ext_authz", message: s.extAuthz(c, http)})
		}
	}
	if s.jwt != nil {
		out = append(out, filter{kind: "jwt_authn", message: s.jwt})
	}
	for _, r := range []*rules{&s.audit, &s.deny, &s.allow} {
		if !r.empty() {
			out = append(out, r.filter())
		}
	}
	return out
}

// asked returns the RBAC filter that precedes a provider's ext_authz filter. It records in metadata which of the
// provider's policies matches, and denies nothing.
func asked(policies map[string]*rbacv3.Policy) filter {
	return filter{kind: "rbac", shadow: set(rbacv3.RBAC_DENY, policies), prefix: ShadowPrefix}
}

func (s *stack) extAuthz(c custom, http bool) proto.Message {
	if http {
		return ExtAuthzHTTP(c.name, c.provider, s.agent)
	}
	return ExtAuthzTCP(c.name, c.provider, s.agent)
}

// filter returns the RBAC filter for the rules of one action, with their dry runs as shadow rules.
func (r *rules) filter() filter {
	f := filter{kind: "rbac", prefix: dryRunAllow,
		rules: set(r.action, r.active), shadow: set(r.action, r.shadow), written: &r.written}
	if f.shadow != nil && r.action == rbacv3.RBAC_DENY {
		f.prefix = dryRunDeny
	}
	return f
}

// set returns nil for no policies, because Envoy treats an empty rule set as one that nothing matches.
func set(action rbacv3.RBAC_Action, policies map[string]*rbacv3.Policy) *rbacv3.RBAC {
	if len(policies) == 0 {
		return nil
	}
	return &rbacv3.RBAC{Action: action, Policies: policies}
}

// config returns the filter's encoded configuration, from the cache if keep has filled that.
func (f filter) config(http bool) (*anypb.Any, error) {
	if f.written != nil && *f.written != nil {
		return *f.written, nil
	}
	m := f.message
	switch {
	case m != nil:
	case http:
		m = &httprbacv3.RBAC{Rules: f.rules, ShadowRules: f.shadow, ShadowRulesStatPrefix: f.prefix}
	default:
		m = &tcprbacv3.RBAC{Rules: f.rules, ShadowRules: f.shadow, ShadowRulesStatPrefix: f.prefix, StatPrefix: "tcp."}
	}
	return Pack(m)
}

// keep is like config, but caches the result for the extensions.
func (f filter) keep(http bool) (*anypb.Any, error) {
	a, err := f.config(http)
	if f.written != nil {
		*f.written = a
	}
	return a, err
}

func (f filter) http() (*hcmv3.HttpFilter, error) {
	a, err := f.keep(true)
	config := &hcmv3.HttpFilter_TypedConfig{TypedConfig: a}
	return &hcmv3.HttpFilter{Name: "envoy.filters.http." + f.kind, ConfigType: config}, err
}

func (f filter) network() (*listenerv3.Filter, error) {
	a, err := f.keep(false)
	config := &listenerv3.Filter_TypedConfig{TypedConfig: a}
	return &listenerv3.Filter{Name: "envoy.filters.network." + f.kind, ConfigType: config}, err
}

func (f filter) listener() (*listenerv3.ListenerFilter, error) {
	a, err := Pack(f.message)
	config := &listenerv3.ListenerFilter_TypedConfig{TypedConfig: a}
	return &listenerv3.ListenerFilter{Name: "envoy.filters.listener." + f.kind, ConfigType: config}, err
}

// encode sets HTTP and TCP from the stacks.
func (c *Config) encode() (err error) {
	c.HTTP, err = collect.TryMap(c.http.filters(true), filter.http)
	if err == nil {
		c.TCP, err = collect.TryMap(c.tcp.filters(false), filter.network)
	}
	return err
}

// ECDS returns all extensions by name. They can call only one provider; requests that match other providers' CUSTOM
// policies are denied.
func (c *Config) ECDS() (map[string]*corev3.TypedExtensionConfig, error) {
	out := map[string]*corev3.TypedExtensionConfig{}
	for _, http := range []bool{true, false} {
		s := &c.tcp
		if http {
			s = &c.http
		}
		for name, f := range s.extensions(http) {
			a, err := f.config(http)
			if err != nil {
				return nil, err
			}
			out[name] = &corev3.TypedExtensionConfig{Name: name, TypedConfig: a}
		}
	}
	return out, nil
}

// extensions returns the stack's filters by ECDS name.
func (s *stack) extensions(http bool) map[string]filter {
	unusedHTTP, unusedTCP := ExtAuthzUnused()
	denied, one := s.single()
	first := filter{kind: "rbac"}
	ask := filter{message: unusedHTTP}
	if one != nil {
		first = asked(one.asked)
		ask = filter{message: s.extAuthz(*one, http)}
	} else if !http {
		ask.message = unusedTCP
	}
	ask.message = ExtAuthzAlone(ask.message)
	first.rules = set(rbacv3.RBAC_DENY, denied)
	if !http {
		return map[string]filter{TCPCustom: first, TCPExtAuthz: ask, TCPAudit: s.namedAudit(),
			TCPDeny: s.deny.filter(), TCPAllow: s.allow.filter()}
	}
	jwt := s.jwt
	if jwt == nil {
		jwt = &jwtv3.JwtAuthentication{}
	}
	return map[string]filter{HTTPDecode: s.decoder(), HTTPCustom: first, HTTPExtAuthz: ask, HTTPJWT: {message: jwt},
		HTTPAudit: s.namedAudit(), HTTPDeny: s.deny.filter(), HTTPAllow: s.allow.filter()}
}

// namedAudit returns the AUDIT filter with its rules also as shadow rules, of which Envoy records the one that matches.
func (s *stack) namedAudit() filter {
	f := s.audit.filter()
	if f.rules != nil {
		f.shadow = f.rules
		f.prefix = audited
		f.written = nil
	}
	return f
}

// single picks the one provider that the ECDS extensions can call: the first usable one, or nil. denied has the rules
// of all other providers, whose requests must be denied.
func (s *stack) single() (denied map[string]*rbacv3.Policy, one *custom) {
	denied = map[string]*rbacv3.Policy{}
	for i, c := range s.custom {
		maps.Copy(denied, c.denied)
		switch {
		case len(c.asked) == 0:
		case one == nil:
			one = &s.custom[i]
		default:
			for name, p := range c.asked {
				denied[name+badCustom] = p
			}
		}
	}
	return denied, one
}

// Nothing returns the configuration for a workload whose policies are not known yet. It denies everything.
func Nothing() *Config {
	c := Idle()
	c.http.jwt = JWTFilter([]*policy.RequestAuthentication{{Rules: []policy.JWTRule{{}}}}) // accepts no token
	for _, s := range []*stack{&c.http, &c.tcp} {
		// Each of the CUSTOM, DENY and ALLOW filters denies on its own. A proxy receives them separately, and a partly
		// applied first policy set must not allow what the rest of it would deny.
		s.custom = []custom{{denied: map[string]*rbacv3.Policy{nothingKnown: RBACEverything()}}}
		s.deny.active[nothingKnown] = RBACEverything()
		s.allow.active[nothingKnown] = RBACNever()
	}
	if err := c.encode(); err != nil {
		panic("envoy: " + err.Error()) // encoding a constant cannot fail
	}
	return c
}

// PathNormalization configures how a connection manager normalizes paths before filters see them.
func PathNormalization(p policy.PathNormalization, m *hcmv3.HttpConnectionManager) {
	if p == policy.PathNone {
		return
	}
	m.NormalizePath = wrapperspb.Bool(true)
	m.MergeSlashes = p == policy.PathMerge || p == policy.PathDecodeMerge
	if p == policy.PathDecodeMerge {
		m.PathWithEscapedSlashesAction = hcmv3.HttpConnectionManager_UNESCAPE_AND_FORWARD
	}
}
