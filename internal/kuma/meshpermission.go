package kuma

import (
	"fmt"
	"maps"
	"slices"
	"strings"

	"k8s.io/apimachinery/pkg/util/validation"

	"github.com/chancery-project/chancery/internal/registry"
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
}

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

type from struct {
	Action string
	Source Tags
}

type targetRef struct {
	Kind        string   `json:"kind"`
	Name        string   `json:"name"`
	Namespace   string   `json:"namespace"`
	Mesh        string   `json:"mesh"`
	SectionName string   `json:"sectionName"`
	ProxyTypes  []string `json:"proxyTypes"`
	Tags        Tags     `json:"tags"`
	Labels      Tags     `json:"labels"`
}

// targetKinds go from the least to the most specific. All but Dataplane select by tags.
var targetKinds = []string{"Mesh", "Dataplane", "MeshSubset", "MeshService", "MeshServiceSubset"}

// selector returns the tags that the reference selects.
func (t targetRef) selector() Tags {
	out := Tags{serviceTag: "*"}
	maps.Copy(out, t.Tags)
	if strings.HasPrefix(t.Kind, "MeshService") {
		out[serviceTag] = t.Name
	}
	return out
}

type typedValue struct {
	Type  string `json:"type"`
	Value string `json:"value"`
}

type matchSpec struct {
	SpiffeID *typedValue `json:"spiffeID"`
	SNI      *typedValue `json:"sni"`
}

func parseMeshPermission(o *registry.Object, data []byte) (any, []policy.Problem) {
	var spec struct {
		TargetRef *targetRef `json:"targetRef"`
		Rules     []struct {
			Default struct {
				Deny   []matchSpec `json:"deny"`
				Shadow []matchSpec `json:"allowWithShadowDeny"`
				Allow  []matchSpec `json:"allow"`
			} `json:"default"`
		} `json:"rules"`
		From []struct {
			TargetRef targetRef `json:"targetRef"`
			Default   struct {
				Action string `json:"action"`
			} `json:"default"`
		} `json:"from"`
	}
	p := decode(o, data, false, &spec)
	if p.problems != nil {
		return p.result(nil)
	}
	out := &meshPermission{meta: p.meta, Name: o.Name, Target: targetRef{Kind: "Mesh"}}
	if spec.TargetRef != nil {
		out.Target = *spec.TargetRef
		p.target("targetRef", out.Target)
	}
	if (len(spec.Rules) == 0) == (len(spec.From) == 0) {
		p.fail("rules", "exactly one of rules and from must have elements")
	}
	for i, r := range spec.Rules {
		at, before := fmt.Sprintf("rules[%d].default", i), len(out.Matches)
		for a, list := range [][]matchSpec{r.Default.Deny, r.Default.Shadow, r.Default.Allow} {
			for j, m := range list {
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
		if p.target(at+"targetRef", f.TargetRef); f.TargetRef.Kind == "Dataplane" {
			p.fail(at+"targetRef.kind", "Dataplane cannot be a source")
		}
		if !slices.Contains(actions, f.Default.Action) {
			p.fail(at+"default.action", "must be one of %s", strings.Join(actions, ", "))
		}
		out.From = append(out.From, from{f.Default.Action, f.TargetRef.selector()})
	}
	return p.result(out)
}

func (p *parser) target(field string, t targetRef) {
	service, subset := strings.HasPrefix(t.Kind, "MeshService"), strings.HasSuffix(t.Kind, "Subset")
	switch {
	case !slices.Contains(targetKinds, t.Kind):
		p.fail(field+".kind", "must be one of %s", strings.Join(targetKinds, ", "))
	case service && !validValue.MatchString(t.Name):
		p.fail(field+".name", "must be the value of a %s tag", serviceTag)
	case subset:
		p.tags(field+".tags", t.Tags, true)
	case len(t.Tags) > 0:
		p.fail(field+".tags", "is not allowed for the kind %s", t.Kind)
	}
	if t.Kind != "Dataplane" && (len(t.Labels) > 0 || t.Namespace != "" || t.SectionName != "") {
		p.fail(field, "labels, namespace and sectionName are supported only for the kind Dataplane")
	}
	if len(t.ProxyTypes) > 0 {
		p.fail(field+".proxyTypes", "is not supported")
	}
}

func (p *parser) match(field, action string, in matchSpec) match {
	m := match{Action: action}
	if in.SpiffeID == nil && in.SNI == nil {
		p.fail(field, "must have spiffeID or sni")
	}
	if id := in.SpiffeID; id != nil {
		m.ID, m.Prefix = id.Value, id.Type == "Prefix"
		if m.Prefix {
			m.ID = strings.TrimSuffix(m.ID, "/")
		} else if id.Type != "Exact" {
			p.fail(field+".spiffeID.type", "must be Exact or Prefix")
		}
		whole := m.ID
		if m.Prefix {
			whole += "/x" // a prefix may be a trust domain alone
		}
		if _, err := trust.ParseID(whole); err != nil {
			p.fail(field+".spiffeID.value", "%.100q is not a valid SPIFFE ID", id.Value)
		}
	}
	if sni := in.SNI; sni != nil {
		if m.SNI = sni.Value; sni.Type != "Exact" {
			p.fail(field+".sni.type", "must be Exact")
		}
		if len(validation.IsDNS1123Subdomain(strings.ReplaceAll(m.SNI, "_", "-"))) > 0 {
			p.fail(field+".sni.value", "must be a lower-case DNS name")
		}
	}
	return m
}

func (m *meshPermission) String() string { return MeshTrafficPermissions.Kind + " " + m.Name.Name }

// ids returns the patterns of mesh.AccessRule for a match. A prefix ends at a path segment. An ID in one of the local
// trust domains stands for the same path in all of them.
func (m match) ids(domains []string) (all []string) {
	if m.ID == "" {
		m.ID, m.Prefix = "spiffe://"+domains[0], true
	}
	domain, _, _ := strings.Cut(strings.TrimPrefix(m.ID, "spiffe://"), "/")
	path := strings.TrimPrefix(m.ID, "spiffe://"+domain)
	if !slices.Contains(domains, domain) {
		domains = []string{domain}
	}
	for _, d := range domains {
		if all = append(all, "spiffe://"+d+path); m.Prefix {
			all = append(all, "spiffe://"+d+path+"/")
		}
	}
	return all
}
