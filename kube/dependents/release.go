// Package dependents finds the running pods and the Certificates that depend on the features of a Helm release.
//
// The chart's hooks use it to refuse an upgrade, rollback or uninstall, and `preflight` to warn of one. It only
// reads the cluster.
package dependents

import (
	"cmp"
	"encoding/json"
	"errors"
	"fmt"
	"slices"
	"strings"

	corev1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/labels"
	"k8s.io/apimachinery/pkg/selection"

	"github.com/chancery-project/chancery/internal/collect"
)

// Release describes what a release provides. The zero value provides nothing. The chart's template chancery.plan
// writes its JSON.
type Release struct {
	Server   map[string]any `json:"server"`   // server.yaml; nil without servers
	Agent    *Agent         `json:"agent"`    // nil without agents
	Injects  bool           `json:"injects"`  // it has the injection webhook
	External bool           `json:"external"` // it has the Service chancery-external
	// Certificates is set if a release without servers lets remote ones issue this cluster's Certificates.
	Certificates bool `json:"certificates,omitempty"`
}

// Agent describes the agents' DaemonSet.
type Agent struct {
	Config       map[string]any       `json:"config"`       // agent.yaml
	SPIFFEDriver bool                 `json:"spiffeDriver"` // it also serves the volumes of csi.spiffe.io
	NodeSelector map[string]string    `json:"nodeSelector"`
	NodeAffinity *corev1.NodeAffinity `json:"nodeAffinity"`
	Tolerations  []corev1.Toleration  `json:"tolerations"`
}

// Plan is a change of the release in a cluster.
type Plan struct {
	Name           string  `json:"release"`
	Namespace      string  `json:"namespace"`
	AgentNamespace string  `json:"agentNamespace"`
	StateNamespace string  `json:"stateNamespace"` // empty without servers
	Target         Release `json:"target"`
	Force          string  `json:"force"` // the chart's value; see Impact.Token
}

// ParsePlan reads the JSON that the chart passes to its Jobs.
func ParsePlan(text string) (*Plan, error) {
	p := new(Plan)
	if err := json.Unmarshal([]byte(text), p); err != nil {
		return nil, fmt.Errorf("decoding the chart's description of the release: %w", err)
	}
	if p.Namespace == "" {
		return nil, errors.New("the chart's description of the release has no namespace")
	}
	return p, nil
}

// at returns the value of a dotted key, or nil.
func at(config any, path string) any {
	for key := range strings.SplitSeq(path, ".") {
		group, _ := config.(map[string]any)
		config = group[key]
	}
	return config
}

func listAt(config any, path string) []any {
	list, _ := at(config, path).([]any)
	return list
}

// stringsAt returns a list of strings, with "" for any other value.
func stringsAt(config any, path string) []string {
	return collect.Map(listAt(config, path), func(v any) string {
		s, _ := v.(string)
		return s
	})
}

func stringAt(config any, path string) string {
	s, _ := at(config, path).(string)
	return s
}

// has reports whether a key of the servers' config turns something on. An empty group does, with its defaults.
func (r *Release) has(path string) bool {
	switch v := at(r.Server, path).(type) {
	case bool:
		return v
	case string:
		return v != ""
	case []any:
		return len(v) > 0
	default:
		return v != nil
	}
}

// runsOn reports whether the DaemonSet would start a pod on a node.
func (a *Agent) runsOn(node *corev1.Node) bool {
	const ownTaints = "node.kubernetes.io/" // Kubernetes adds tolerations for these to a DaemonSet's pods
	for _, taint := range node.Spec.Taints {
		ignored := taint.Effect == corev1.TaintEffectPreferNoSchedule || strings.HasPrefix(taint.Key, ownTaints)
		tolerated := slices.ContainsFunc(a.Tolerations, func(t corev1.Toleration) bool { return tolerates(t, taint) })
		if !ignored && !tolerated {
			return false
		}
	}
	selects := func(t corev1.NodeSelectorTerm) bool {
		return len(t.MatchExpressions)+len(t.MatchFields) > 0 && meets(node.Labels, t.MatchExpressions) &&
			meets(labels.Set{"metadata.name": node.Name}, t.MatchFields)
	}
	required := cmp.Or(a.NodeAffinity, new(corev1.NodeAffinity)).RequiredDuringSchedulingIgnoredDuringExecution
	if required != nil && !slices.ContainsFunc(required.NodeSelectorTerms, selects) {
		return false
	}
	return labels.SelectorFromValidatedSet(a.NodeSelector).Matches(labels.Set(node.Labels))
}

// tolerates reports whether a toleration matches a taint.
func tolerates(t corev1.Toleration, taint corev1.Taint) bool {
	return (t.Effect == "" || t.Effect == taint.Effect) && (t.Key == "" || t.Key == taint.Key) &&
		(t.Operator == corev1.TolerationOpExists || t.Value == taint.Value)
}

var operators = map[corev1.NodeSelectorOperator]selection.Operator{
	corev1.NodeSelectorOpIn: selection.In, corev1.NodeSelectorOpNotIn: selection.NotIn,
	corev1.NodeSelectorOpExists: selection.Exists, corev1.NodeSelectorOpDoesNotExist: selection.DoesNotExist,
	corev1.NodeSelectorOpGt: selection.GreaterThan, corev1.NodeSelectorOpLt: selection.LessThan,
}

// meets reports whether labels meet all requirements of a node selector term.
func meets(set labels.Set, all []corev1.NodeSelectorRequirement) bool {
	return !slices.ContainsFunc(all, func(r corev1.NodeSelectorRequirement) bool {
		// The error is ignored. NewRequirement still returns a requirement for a value that is no valid label value,
		// such as a long node name.
		parsed, _ := labels.NewRequirement(r.Key, operators[r.Operator], r.Values)
		return parsed == nil || !parsed.Matches(set)
	})
}
