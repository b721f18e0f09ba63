package destinationrule

import (
	"encoding/json"
	"fmt"
	"regexp"
	"slices"
	"strings"

	networking "istio.io/api/networking/v1alpha3"

	"github.com/chancery-project/chancery/internal/collect"
	"github.com/chancery-project/chancery/mesh"
	"github.com/chancery-project/chancery/mesh/registry"
	"github.com/chancery-project/chancery/policy"
)

// Kind is the registry kind of DestinationRules. Its values have the type *Spec.
var Kind = &registry.Kind{
	Group: "networking.istio.io", Kind: "DestinationRule", Resource: "destinationrules",
	Versions: []string{"v1", "v1beta1"}, Parse: parse, Close: closeTargets, Persist: true,
}

// Limits on one object.
const (
	maxSpecBytes = 256 << 10
	maxRuleBytes = 16 << 10 // of what agents are sent
	maxProblems  = 10
)

// Spec is the part of a DestinationRule that applies.
type Spec struct {
	// Host is in lower case. It is empty if an invalid rule has no usable one, and then stands for every host.
	Host string
	// ExportTo is sorted, and may hold "." and "*". Empty means all namespaces.
	ExportTo []string
	// HasPolicy is set if the rule has a trafficPolicy, with or without TLS settings.
	HasPolicy bool
	// Rule has no Cluster or Namespaces.
	Rule mesh.Rule
}

// parser collects the problems of one object.
type parser struct{ errors, warnings []policy.Problem }

func report(list *[]policy.Problem, field, format string, args ...any) {
	if len(*list) < maxProblems {
		*list = append(*list, policy.Problem{Field: field, Message: fmt.Sprintf(format, args...)})
	}
}

func (p *parser) fail(field, format string, args ...any) { report(&p.errors, field, format, args...) }
func (p *parser) warn(field, format string, args ...any) { report(&p.warnings, field, format, args...) }

// parse returns the *Spec of a DestinationRule, or its errors. It stores any warnings in o.
func parse(o *registry.Object, data []byte) (any, []policy.Problem) {
	p := new(parser)
	in := p.decode(data)
	if in == nil {
		return nil, p.errors
	}
	s := &Spec{HasPolicy: in.GetTrafficPolicy() != nil}
	s.Rule = p.trafficPolicy("spec.trafficPolicy", in.GetTrafficPolicy())
	s.Host = p.host(in.GetHost())
	s.ExportTo = p.exportTo(in.GetExportTo())
	if selector := in.GetWorkloadSelector(); selector != nil {
		s.ExportTo = []string{"."}
		s.Rule.Labels = p.selector(selector.GetMatchLabels())
	}
	p.subsets(in.GetSubsets(), &s.Rule)
	if n := encodedSize(s); n > maxRuleBytes {
		p.fail("spec", "its TLS settings, selector and exportTo have %d bytes; the limit is %d", n, maxRuleBytes)
	}
	if len(p.errors) > 0 {
		return nil, p.errors
	}
	if hasFiles(&s.Rule) && !s.private(o.Namespace) {
		p.warn("spec.exportTo", "only the root namespace can name files for the proxies of other namespaces; "+
			"otherwise, the rule closes its own namespace's Services for those clients")
	}
	if len(p.warnings) > 0 {
		o.Warnings = p.warnings
	}
	return s, nil
}

func encodedSize(v any) int {
	data, _ := json.Marshal(v) // strings and numbers cannot fail
	return len(data)
}

// exportedTo returns the namespaces that a rule of a namespace is exported to, or nil for all.
func (s *Spec) exportedTo(namespace string) []string {
	if slices.Contains(s.ExportTo, "*") {
		return nil
	}
	return collect.Map(s.ExportTo, func(to string) string { return strings.Replace(to, ".", namespace, 1) })
}

// private reports whether a rule is for its own namespace only.
func (s *Spec) private(namespace string) bool {
	return len(s.ExportTo) > 0 && !slices.ContainsFunc(s.ExportTo, func(to string) bool {
		return to != "." && to != namespace
	})
}

var (
	hostPattern      = regexp.MustCompile(`^(\*|\*?[-a-z0-9_.]+)$`) // such as db, *.example.com or *
	namespacePattern = regexp.MustCompile(`^[a-z0-9]([-a-z0-9]{0,61}[a-z0-9])?$`)
)

// host returns a valid host, or "".
func (p *parser) host(host string) string {
	if len(host) > 255 || !hostPattern.MatchString(strings.ToLower(host)) {
		p.fail("spec.host", "is %.80q; it should be a name, with an optional leading *", host)
		return ""
	}
	if strings.Count(host, ".") > 1 { // otherwise it would become the short name of a Service
		host = strings.TrimSuffix(host, ".")
	}
	return strings.ToLower(host)
}

// exportTo returns a valid list, or nil.
func (p *parser) exportTo(all []string) []string {
	for i, to := range all {
		if to != "." && to != "*" && !namespacePattern.MatchString(to) {
			p.fail(fmt.Sprintf("spec.exportTo[%d]", i), `is %.80q; it should be a namespace, "." or "*"`, to)
			return nil
		}
	}
	return slices.Compact(slices.Sorted(slices.Values(all)))
}

// selector returns valid labels, or nil.
func (p *parser) selector(labels map[string]string) map[string]string {
	for k, v := range labels {
		if k == "" || strings.Contains(k+v, "*") {
			p.fail("spec.workloadSelector.matchLabels", "cannot have an empty key or a wildcard")
			return nil
		}
	}
	return labels
}

// subsets checks that no subset asks for more than the rule does. Clients get no routes, so they never use a subset.
func (p *parser) subsets(all []*networking.Subset, rule *mesh.Rule) {
	for i, subset := range all {
		field := fmt.Sprintf("spec.subsets[%d].trafficPolicy", i)
		in := subset.GetTrafficPolicy()
		inner := new(parser)
		own := inner.trafficPolicy(field, in)
		for _, e := range inner.errors {
			p.fail(e.Field, "%s", e.Message)
		}
		if !coversAll(rule, &own) {
			p.fail(field, "has TLS settings that differ from the rule's; subsets are not supported, so set them in "+
				"spec.trafficPolicy")
		}
	}
	if len(all) > 0 {
		p.warn("spec.subsets", "is not enforced: clients use all endpoints, with the TLS settings of the rule")
	}
}

// closeTargets returns the rule that stands for an invalid one. Each part of its target that cannot be read, or is too
// large, is widened.
func closeTargets(_ *registry.Object, data []byte) any {
	s := &Spec{HasPolicy: true, Rule: mesh.Rule{TLS: mesh.ClosedTLS()}}
	var top, spec, selector map[string]json.RawMessage
	read := func(raw json.RawMessage, into any) bool {
		return len(raw) <= maxRuleBytes/4 && json.Unmarshal(raw, into) == nil
	}
	if json.Unmarshal(data, &top) != nil || json.Unmarshal(top["spec"], &spec) != nil {
		return s
	}
	var host string
	var exportTo []string
	var labels map[string]string
	p := new(parser)
	if read(spec["host"], &host) {
		s.Host = p.host(host)
	}
	if read(spec["exportTo"], &exportTo) {
		s.ExportTo = p.exportTo(exportTo)
	}
	if read(spec["workloadSelector"], &selector) && selector != nil {
		s.ExportTo = []string{"."}
		if read(selector["matchLabels"], &labels) {
			s.Rule.Labels = p.selector(labels)
		}
	}
	return s
}
