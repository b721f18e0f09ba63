package kuma

import (
	"cmp"
	"fmt"
	"slices"
	"strings"

	"k8s.io/apimachinery/pkg/util/validation"

	"github.com/chancery-project/chancery/mesh/registry"
	"github.com/chancery-project/chancery/policy"
	"github.com/chancery-project/chancery/trust"
)

// meshPermission is the Value of a MeshTrafficPermission.
type meshPermission struct {
	meta
	Name   registry.Name
	Target targetRef
	// Matches come from `rules`, and From from `from`.
	Matches []match
	From    []from
	// DisplayName, Origin and Role order the policies. A higher Origin or Role prevails; see policyLabels.
	DisplayName  string
	Origin, Role int
	// Zone is the only zone in which Kuma applies the policy, or empty.
	Zone string
	// DryRun marks a policy without effect, NoAllows one whose target is only partly understood, and DeniesAll an
	// invalid one that may have a Deny.
	DryRun, NoAllows, DeniesAll bool
}

// dryRun is the value of the label kuma.io/effect that turns a policy off.
const dryRun = "shadow"

// Actions, in order of precedence.
const (
	deny   = "Deny"
	shadow = "AllowWithShadowDeny"
	allow  = "Allow"
)

var actions = []string{deny, shadow, allow}

// match is an entry of a rule. Empty fields match all.
type match struct {
	Action, ID, SNI string
	Prefix          bool
}

// from is an entry of `from`, with its targetRef translated into tags.
type from struct {
	Action  string
	Sources []Tags
}

type typedValue struct {
	Type  string `json:"type"`
	Value string `json:"value"`
}

type matchSpec struct {
	SpiffeID *typedValue `json:"spiffeID"`
	SNI      *typedValue `json:"sni"`
}

type ruleSpec struct {
	Default struct {
		Deny   []matchSpec `json:"deny"`
		Shadow []matchSpec `json:"allowWithShadowDeny"`
		Allow  []matchSpec `json:"allow"`
	} `json:"default"`
}

type fromSpec struct {
	TargetRef targetRef `json:"targetRef"`
	Default   struct {
		Action string `json:"action"`
	} `json:"default"`
}

type meshPermissionSpec struct {
	TargetRef *targetRef `json:"targetRef"`
	Rules     []ruleSpec `json:"rules"`
	From      []fromSpec `json:"from"`
}

func parseMeshPermission(o *registry.Object, data []byte) (any, []policy.Problem) {
	var spec meshPermissionSpec
	p := decode(o, data, false, &spec)
	if p.problems != nil {
		return p.result(nil)
	}
	out := &meshPermission{meta: p.meta, Name: o.Name, Target: targetRef{Kind: "Mesh"}}
	if spec.TargetRef != nil {
		out.Target = *spec.TargetRef
		p.checkTarget("targetRef", out.Target)
	}
	if field := out.Target.resourceField(); field != "" {
		out.NoAllows = true
		p.warn("targetRef."+field, "is not supported for a MeshService, so this policy allows nobody")
	}
	if len(out.Target.ProxyTypes) > 0 {
		p.warn("targetRef.proxyTypes", "is ignored for external services, as in Kuma")
	}
	p.policyLabels(out)
	if (len(spec.Rules) == 0) == (len(spec.From) == 0) {
		p.fail("rules", "exactly one of rules and from must have elements")
	}
	for i, r := range spec.Rules {
		at := fmt.Sprintf("rules[%d].default", i)
		before := len(out.Matches)
		for a, list := range [][]matchSpec{r.Default.Deny, r.Default.Shadow, r.Default.Allow} {
			for j, m := range list {
				// For example, rules[0].default.deny[1].
				field := fmt.Sprintf("%s.%s%s[%d]", at, strings.ToLower(actions[a][:1]), actions[a][1:], j)
				out.Matches = append(out.Matches, p.match(field, actions[a], m))
			}
		}
		if len(out.Matches) == before {
			p.fail(at, "must have at least one of deny, allowWithShadowDeny and allow")
		}
	}
	for i, f := range spec.From {
		at := fmt.Sprintf("from[%d].", i)
		sources := p.sources(at+"targetRef", f.TargetRef, f.Default.Action == deny)
		if !slices.Contains(actions, f.Default.Action) {
			p.fail(at+"default.action", "must be one of %s", strings.Join(actions, ", "))
		}
		out.From = append(out.From, from{f.Default.Action, sources})
	}
	return p.result(out)
}

// ScopeWarnings returns a warning for a MeshTrafficPermission that denies clients in the whole mesh. Unlike in Kuma, it
// protects only external services.
func ScopeWarnings(o *registry.Object) []policy.Problem {
	p, ok := o.Value.(*meshPermission)
	if !ok || p.Target.Kind != "Mesh" || p.DryRun {
		return nil
	}
	if !slices.ContainsFunc(p.Matches, func(m match) bool { return m.Action == deny && m.SNI == "" }) &&
		!slices.ContainsFunc(p.From, func(f from) bool { return f.Action == deny }) {
		return nil
	}
	return []policy.Problem{{
		Message: "denies only calls to external services; for services in the mesh, write an AuthorizationPolicy",
	}}
}

// policyLabels reads the labels that scope and order a policy. On Kubernetes, Kuma takes the display name from an
// annotation, and the role from the namespace.
func (p *parser) policyLabels(out *meshPermission) {
	out.DryRun = p.labels[effectTag] == dryRun
	if out.DryRun {
		p.warnLabel(effectTag, "makes this policy a dry run, so it has no effect")
	}
	out.Origin = map[string]int{"global": -1, "zone": 1}[p.labels[originTag]]
	if out.Origin > 0 {
		out.Zone = p.labels[zoneTag]
	}
	out.DisplayName = cmp.Or(p.object.Annotations[displayNameTag], out.Name.Name)
	if !p.Universal {
		return
	}
	out.DisplayName = cmp.Or(p.labels[displayNameTag], out.Name.Name)
	out.Role = slices.Index([]string{"producer", "consumer", "workload-owner"}, p.labels[roleTag]) + 1
	if out.Role > 0 {
		out.NoAllows = true
		p.warnLabel(roleTag, "marks the policy of a tenant's namespace, so it allows nobody")
	}
}

// compare orders policies as Kuma does, but with the one that prevails first.
func (m *meshPermission) compare(o *meshPermission) int {
	specific := func(t targetRef) (n int) {
		if t.Kind == "Dataplane" && t.Name != "" {
			n += 2
		}
		if t.Kind == "Dataplane" && t.SectionName != "" {
			n++
		}
		return 4*slices.Index(targetKinds, t.Kind) + n
	}
	return cmp.Or(specific(o.Target)-specific(m.Target), o.Origin-m.Origin, o.Role-m.Role,
		cmp.Compare(m.DisplayName, o.DisplayName))
}

// match validates one entry of a rule's deny, allowWithShadowDeny or allow.
func (p *parser) match(field, action string, in matchSpec) match {
	m := match{Action: action}
	if in.SpiffeID == nil && in.SNI == nil {
		p.fail(field, "must have spiffeID or sni")
	}
	if id := in.SpiffeID; id != nil {
		m.ID = id.Value
		m.Prefix = id.Type == "Prefix"
		if !m.Prefix && id.Type != "Exact" {
			p.fail(field+".spiffeID.type", "must be Exact or Prefix")
		}
		sampleID := m.ID
		if m.Prefix || strings.Count(sampleID, "/") == 2 { // it may be a trust domain alone
			sampleID = strings.TrimSuffix(sampleID, "/") + "/x"
		}
		if _, err := trust.ParseID(sampleID); err != nil {
			p.fail(field+".spiffeID.value", "%.100q is not a valid SPIFFE ID", id.Value)
		}
	}
	if sni := in.SNI; sni != nil {
		m.SNI = sni.Value
		if sni.Type != "Exact" {
			p.fail(field+".sni.type", "must be Exact")
		}
		if len(validation.IsDNS1123Subdomain(strings.ReplaceAll(m.SNI, "_", "-"))) > 0 {
			p.fail(field+".sni.value", "must be a lower-case DNS name")
		}
	}
	return m
}

func (m *meshPermission) String() string { return m.describe(MeshTrafficPermissions, m.Name.Name) }
