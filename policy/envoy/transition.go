package envoy

import (
	"bytes"
	"fmt"

	rbacv3 "github.com/envoyproxy/go-control-plane/envoy/config/rbac/v3"
	httprbacv3 "github.com/envoyproxy/go-control-plane/envoy/extensions/filters/http/rbac/v3"
	tcprbacv3 "github.com/envoyproxy/go-control-plane/envoy/extensions/filters/network/rbac/v3"
	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/types/known/anypb"
)

const (
	beforehand = " (before)"        // marks an old rule whose name a different new rule uses
	inBetween  = "between-two-sets" // the rule that denies everything during a transition
)

// DenyBoth returns the HTTPDeny or TCPDeny filter to use while a proxy moves between two policy sets. It denies what
// either set denies, and keeps the dry runs of after. Given HTTPCustom or TCPCustom, it also denies what either set
// would send to a provider.
func DenyBoth(before, after *anypb.Any) (*anypb.Any, error) {
	old, err := before.UnmarshalNew()
	if err != nil {
		return nil, err
	}
	m, all, err := denials(after)
	if err != nil {
		return nil, err
	}
	var more []map[string]*rbacv3.Policy
	for _, m := range []proto.Message{old, m} {
		f, err := asDenyFilter(m)
		if err != nil {
			return nil, err
		}
		more = append(more, f.GetRules().GetPolicies())
		if f.GetShadowRulesStatPrefix() == ShadowPrefix {
			more = append(more, f.GetShadowRules().GetPolicies())
		}
	}
	for _, policies := range more {
		for name, p := range policies {
			for all[name] != nil && !proto.Equal(all[name], p) {
				name += beforehand // no rule replaces another
			}
			all[name] = p
		}
	}
	return Pack(m)
}

// DenyAll returns an HTTPDeny or TCPDeny filter that denies everything, for transitions with no narrower safe step.
func DenyAll(_, after *anypb.Any) (*anypb.Any, error) {
	m, all, err := denials(after)
	if err != nil {
		return nil, err
	}
	all[inBetween] = RBACEverything()
	return Pack(m)
}

// denials decodes a deny filter. It also returns the filter's own map of rules, which is never nil, so that the caller
// can add to it.
func denials(filter *anypb.Any) (proto.Message, map[string]*rbacv3.Policy, error) {
	m, err := filter.UnmarshalNew()
	if err != nil {
		return nil, nil, err
	}
	f, err := asDenyFilter(m)
	if err != nil {
		return nil, nil, err
	}
	if len(f.GetRules().GetPolicies()) == 0 {
		rules := &rbacv3.RBAC{Action: rbacv3.RBAC_DENY, Policies: map[string]*rbacv3.Policy{}}
		switch f := f.(type) {
		case *httprbacv3.RBAC:
			f.Rules = rules
		case *tcprbacv3.RBAC:
			f.Rules = rules
		}
	}
	return m, f.GetRules().GetPolicies(), nil
}

// rbacFilter is the configuration of Envoy's RBAC filter for HTTP or for TCP.
type rbacFilter interface {
	GetRules() *rbacv3.RBAC
	GetShadowRules() *rbacv3.RBAC
	GetShadowRulesStatPrefix() string
}

func asDenyFilter(m proto.Message) (rbacFilter, error) {
	f, ok := m.(rbacFilter)
	if !ok {
		return nil, fmt.Errorf("the filter is a %s; want RBAC", m.ProtoReflect().Descriptor().FullName())
	}
	if rules := f.GetRules(); rules != nil && rules.GetAction() != rbacv3.RBAC_DENY {
		return nil, fmt.Errorf("the filter's action is %s; want DENY", rules.GetAction())
	}
	return f, nil
}

// ReadsTokens reports whether an encoded filter's rules read jwt_authn's results.
func ReadsTokens(filter []byte) bool { return bytes.Contains(filter, []byte(TokenMetadata)) }

// Idle returns the configuration in which no extension has any effect.
func Idle() *Config {
	return &Config{http: newStack(AgentProvider{}), tcp: newStack(AgentProvider{})}
}
