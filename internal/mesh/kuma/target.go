package kuma

import (
	"cmp"
	"maps"
	"slices"
	"strings"

	"github.com/chancery-project/chancery/internal/mesh/registry"
)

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

var proxyTypes = []string{"Sidecar", "Gateway"}

// target checks a reference.
func (p *parser) target(field string, t targetRef) {
	if !slices.Contains(targetKinds, t.Kind) {
		p.fail(field+".kind", "must be one of %s", strings.Join(targetKinds, ", "))
		return
	}
	service := strings.HasPrefix(t.Kind, "MeshService")
	subset := strings.HasSuffix(t.Kind, "Subset")
	resource := t.Kind == "Dataplane" || t.Kind == "MeshService"
	for _, f := range []struct {
		name         string
		set, allowed bool
	}{
		{"name", t.Name != "", service || resource}, {"mesh", t.Mesh != "", false}, {"tags", len(t.Tags) > 0, subset},
		{"labels", len(t.Labels) > 0, resource}, {"namespace", t.Namespace != "", resource},
		{"sectionName", t.SectionName != "", resource}, {"proxyTypes", len(t.ProxyTypes) > 0, !service && !resource},
	} {
		if f.set && !f.allowed {
			p.fail(field+"."+f.name, "is not allowed for the kind %s", t.Kind)
		}
	}
	if service && len(t.Labels) > 0 && t.Name+t.Namespace != "" {
		p.fail(field+".labels", "cannot be combined with name or namespace")
	} else if service && len(t.Labels) == 0 && !validValue.MatchString(t.Name) {
		p.fail(field+".name", "must be the value of a %s tag", serviceTag)
	}
	if slices.ContainsFunc(t.ProxyTypes, func(s string) bool { return !slices.Contains(proxyTypes, s) }) {
		p.fail(field+".proxyTypes", "may contain only %s", strings.Join(proxyTypes, " and "))
	}
	p.values(field+".tags", t.Tags, validSelector)
}

// resourceField returns a field with which the reference names a MeshService resource instead of a tag, or "".
func (t targetRef) resourceField() string {
	switch {
	case t.Kind != "MeshService":
	case len(t.Labels) > 0:
		return "labels"
	case t.Namespace != "":
		return "namespace"
	case t.SectionName != "":
		return "sectionName"
	}
	return ""
}

// selector returns the tags that the reference selects.
func (t targetRef) selector() Tags {
	out := Tags{serviceTag: "*"}
	maps.Copy(out, t.Tags)
	if strings.HasPrefix(t.Kind, "MeshService") {
		out[serviceTag] = cmp.Or(t.Name, t.Labels[displayNameTag])
	}
	return out
}

// sources returns the selectors of the clients that an entry of `from` matches. With an unsupported field, an allow
// matches nobody, and a Deny matches both what it does in Kuma and what the field says.
func (p *parser) sources(field string, t targetRef, denies bool) []Tags {
	p.target(field, t)
	if t.Kind == "Dataplane" {
		p.fail(field+".kind", "Dataplane cannot be a source")
	}
	all := []Tags{t.selector()}
	unsupported := t.resourceField()
	if service := all[0][serviceTag]; unsupported != "" {
		all = append(all,
			Tags{nameTag: cmp.Or(service, "*"), namespaceTag: cmp.Or(t.Namespace, t.Labels[namespaceTag], "*")})
		if service == "" {
			all = all[1:]
		}
	} else if other, ok := t.Tags[serviceTag]; ok && other != "*" && other != service {
		unsupported = "tags[" + serviceTag + "]"
	} else if len(t.ProxyTypes) > 0 &&
		slices.ContainsFunc(proxyTypes, func(s string) bool { return !slices.Contains(t.ProxyTypes, s) }) {
		unsupported = "proxyTypes"
	}
	p.warnUnknownTags(field+".tags", t.Tags, denies)
	switch {
	case unsupported == "":
	case denies:
		p.warn(field+"."+unsupported, "is not supported, so this Deny may match more clients")
	default:
		p.warn(field+"."+unsupported, "is not supported, so this entry allows nobody")
		return nil
	}
	return all
}

// fit says whether a MeshTrafficPermission applies to an external service.
type fit int

const (
	no fit = iota
	// maybe makes the policy apply without its allows, which gives no more access than either answer.
	maybe
	yes
)

// targets returns whether a reference selects an external service. One for Dataplanes does if it selects the egress.
func (m *Mesh) targets(p *meshPermission, s *externalService) fit {
	if p.Target.Kind != "Dataplane" {
		if p.Target.selector().match(s.Tags).tags > 0 {
			return yes
		}
		return no
	}
	f, known := m.egressFits[p]
	if !known {
		f = m.targetsEgress(p.Target)
		m.egressFits[p] = f
		if f == maybe {
			m.warn(m.objects[p], "allows nobody: its targetRef has a sectionName or labels that are not known for the "+
				"egress")
		}
	}
	return f
}

func (m *Mesh) targetsEgress(t targetRef) fit {
	e := m.in.Egress
	if e == nil || cmp.Or(t.Namespace, e.Namespace) != e.Namespace {
		return no
	}
	// The first candidate stands for all of the egress's pods.
	candidates := []Workload{{Aliases: []string{e.ServiceAccount}}}
	for _, w := range m.workloads[e.Namespace] {
		if w.ServiceAccount == e.ServiceAccount {
			w.Aliases = append(slices.Clip(w.Aliases), e.ServiceAccount)
			candidates = append(candidates, w)
		}
	}
	m.UsesWorkloads = m.UsesWorkloads || len(t.Labels) > 0 || cmp.Or(t.Name, e.ServiceAccount) != e.ServiceAccount
	computed := Tags{
		namespaceTag: e.Namespace, accountTag: e.ServiceAccount, meshTag: m.in.mesh(),
		"kuma.io/listener-zoneegress": "enabled",
	}
	best := no
	for _, w := range candidates {
		f := yes
		if t.Name != "" && !slices.Contains(w.Aliases, t.Name) {
			continue
		}
		for key, want := range t.Labels {
			switch got, ok := w.Labels[key]; {
			case slices.Contains([]string{zoneTag, originTag, "kuma.io/env", "kuma.io/proxy-type"}, key):
				f = min(f, maybe)
			case computed[key] == want, ok && got == want && computed[key] == "":
			case (key == displayNameTag || key == workloadTag) && slices.Contains(w.Aliases, want):
			default:
				f = no
			}
		}
		best = max(best, f)
	}
	hasSection := func(o *registry.Object) bool { return slices.Contains(o.Value.(*selecting).Sections, t.SectionName) }
	if t.SectionName != "" &&
		!slices.ContainsFunc(m.selecting.byName[e.ServiceAccount+"_"+e.Namespace+"_svc"], hasSection) {
		return min(best, maybe)
	}
	return best
}
