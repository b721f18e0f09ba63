package wds

import (
	"fmt"

	"google.golang.org/protobuf/types/known/anypb"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/labels"

	"github.com/chancery-project/chancery/api/istioworkload"
	"github.com/chancery-project/chancery/mesh/registry"
	"github.com/chancery-project/chancery/mesh/wds/route"
)

// ScopeConfig is an entry of Istio's serviceScopeConfigs.
type ScopeConfig struct {
	// NamespaceSelector matches the labels of the Service's namespace. Default: all.
	NamespaceSelector *Selector `json:"namespaceSelector,omitempty"`
	// ServicesSelector matches the labels of the Service. Default: all.
	ServicesSelector *Selector `json:"servicesSelector,omitempty"`
	// Scope is GLOBAL or LOCAL. Default: LOCAL, which wins if entries of both kinds match.
	Scope string `json:"scope,omitempty"`
}

// Selector is a Kubernetes label selector.
type Selector struct {
	// MatchLabels must all be present.
	MatchLabels map[string]string `json:"matchLabels,omitempty"`
	// MatchExpressions must all hold.
	MatchExpressions []Requirement `json:"matchExpressions,omitempty"`
}

// Requirement is a condition on one label.
type Requirement struct {
	// Key is the label's name.
	Key string `json:"key"`
	// Operator is In, NotIn, Exists or DoesNotExist.
	Operator string `json:"operator"`
	// Values are for In and NotIn.
	Values []string `json:"values,omitempty"`
}

func (s *Selector) compile() (labels.Selector, error) {
	if s == nil {
		return labels.Everything(), nil
	}
	in := &metav1.LabelSelector{MatchLabels: s.MatchLabels}
	for _, r := range s.MatchExpressions {
		in.MatchExpressions = append(in.MatchExpressions, metav1.LabelSelectorRequirement{
			Key: r.Key, Operator: metav1.LabelSelectorOperator(r.Operator), Values: r.Values,
		})
	}
	return metav1.LabelSelectorAsSelector(in)
}

// Scopes decides which Services are GLOBAL.
type Scopes []scopeRule

type scopeRule struct {
	namespaces, services labels.Selector
	global               bool
}

// NewScopes compiles the entries; nil means Istio's default. A GLOBAL entry with an invalid selector is skipped with a
// warning. Such a LOCAL entry is an error, because skipping it could expose services.
func NewScopes(entries []ScopeConfig) (_ Scopes, warnings []error, _ error) {
	if entries == nil {
		global := &Selector{MatchLabels: map[string]string{"istio.io/global": "true"}}
		entries = []ScopeConfig{{ServicesSelector: global, Scope: "GLOBAL"}}
	}
	var all Scopes
	for i, e := range entries {
		global := e.Scope == "GLOBAL"
		if !global && e.Scope != "LOCAL" && e.Scope != "" {
			return nil, nil, fmt.Errorf("serviceScopeConfigs[%d].scope: %.40q is not LOCAL or GLOBAL", i, e.Scope)
		}
		namespaces, err := e.NamespaceSelector.compile()
		services, servicesErr := e.ServicesSelector.compile()
		if err != nil {
			err = fmt.Errorf("serviceScopeConfigs[%d].namespaceSelector: %w", i, err)
		} else if servicesErr != nil {
			err = fmt.Errorf("serviceScopeConfigs[%d].servicesSelector: %w", i, servicesErr)
		}
		switch {
		case err == nil:
			all = append(all, scopeRule{namespaces, services, global})
		case global:
			warnings = append(warnings, err)
		default:
			return nil, nil, err
		}
	}
	return all, warnings, nil
}

// Global reports whether a Service is GLOBAL. A matching LOCAL rule wins over any GLOBAL one. If namespace is nil, the
// Service is LOCAL.
func (s Scopes) Global(namespace, service *registry.Object) (global bool) {
	for _, rule := range s {
		if namespace != nil && rule.namespaces.Matches(labels.Set(namespace.Labels)) &&
			rule.services.Matches(labels.Set(service.Labels)) {
			if !rule.global {
				return false
			}
			global = true
		}
	}
	return global
}

func scopeExtension(global bool) []*istioworkload.Extension {
	scope := istioworkload.ServiceScope_LOCAL
	if global {
		scope = istioworkload.ServiceScope_GLOBAL
	}
	config, _ := anypb.New(&istioworkload.ServiceScope{Scope: &scope}) // an enum always encodes
	return []*istioworkload.Extension{{Name: route.ScopeExtension, Config: config}}
}
