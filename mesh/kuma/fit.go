package kuma

import (
	"cmp"
	"slices"
)

// fit says whether a MeshTrafficPermission applies to an external service. The values are ordered, so min means "and",
// and max means "or".
type fit int

const (
	no fit = iota
	// maybe makes the policy apply without its allows, which gives no more access than either answer.
	maybe
	yes
)

func fitIf(matches bool) fit {
	if matches {
		return yes
	}
	return no
}

// resolveTarget returns whether a policy applies to an external service. One for Dataplanes does if it selects the
// egress. That is decided once for each policy, with a warning if the answer is maybe.
func (m *Mesh) resolveTarget(p *meshPermission, s *externalService) fit {
	t := p.Target
	if t.Kind != "Dataplane" {
		return fitIf(t.selector().match(s.Tags).tags > 0)
	}
	e := m.in.Egress
	if e == nil || cmp.Or(t.Namespace, e.Namespace) != e.Namespace {
		return no
	}
	if f, known := m.egressFits[p]; known {
		return f
	}
	namesPods := t.Name != "" && t.Name != e.ServiceAccount
	if namesPods || len(t.Labels) > 0 {
		m.UsesWorkloads = true // the answer changes with the pods
	}
	f := min(m.podsFit(t), m.sectionFit(t.SectionName))
	m.egressFits[p] = f
	if f == maybe {
		m.warn(m.objects[p], "allows nobody: its targetRef has a sectionName or labels that are not known for the egress")
	}
	return f
}

// podsFit returns whether a reference's name and labels select any of the egress's pods.
func (m *Mesh) podsFit(t targetRef) fit {
	e := m.in.Egress
	best := no
	known := false
	for _, w := range m.workloads[e.Namespace] {
		if w.ServiceAccount == e.ServiceAccount {
			best = max(best, m.podFit(t, w))
			known = true
		}
	}
	if !known {
		return m.podFit(t, Workload{}) // what all of its pods will have in common
	}
	return best
}

// podFit returns whether a reference's name and labels select one pod of the egress.
func (m *Mesh) podFit(t targetRef, w Workload) fit {
	f := fitIf(t.Name == "" || m.namesEgress(w, t.Name))
	for key, want := range t.Labels {
		f = min(f, m.labelFit(w, key, want))
	}
	return f
}

// namesEgress reports whether a name is that of the egress's service account, of its pod or of that pod's controller.
func (m *Mesh) namesEgress(w Workload, name string) bool {
	return name == m.in.Egress.ServiceAccount || slices.Contains(w.Aliases, name)
}

// labelFit returns whether the Dataplane of an egress pod would have a label. An absent label counts as empty.
func (m *Mesh) labelFit(w Workload, key, want string) fit {
	switch key {
	case zoneTag, originTag, "kuma.io/env", "kuma.io/proxy-type": // only Kuma's control plane knows these
		return maybe
	case displayNameTag, workloadTag:
		return fitIf(w.Labels[key] == want || m.namesEgress(w, want))
	}
	computed := Tags{
		namespaceTag: m.in.Egress.Namespace, accountTag: m.in.Egress.ServiceAccount, meshTag: m.in.mesh(),
		"kuma.io/listener-zoneegress": "enabled",
	}
	return fitIf(cmp.Or(computed[key], w.Labels[key]) == want)
}

// sectionFit returns whether a sectionName, which may be empty, names the egress's listener.
func (m *Mesh) sectionFit(section string) fit {
	if section == "" {
		return yes
	}
	// The egress's Service has the name of its account, and Kuma calls a Service NAME_NAMESPACE_svc.
	e := m.in.Egress
	for _, service := range m.selecting.byName[e.ServiceAccount+"_"+e.Namespace+"_svc"] {
		if slices.Contains(service.Value.(*selecting).Sections, section) {
			return yes
		}
	}
	return maybe
}
