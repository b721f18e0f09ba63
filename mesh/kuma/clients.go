package kuma

import (
	"cmp"
	"maps"
	"reflect"
	"slices"
	"strings"

	"github.com/chancery-project/chancery/internal/collect"
	"github.com/chancery-project/chancery/mesh"
)

// Kuma's permissions select clients by a source, which is a set of tags. This file translates a source into selectors
// of namespaces, service accounts, clusters and labels, which proxies can evaluate. Where the translation is in doubt,
// a source that denies matches more clients, and one that allows matches fewer. The parameter denies says which it is.

// inbound is one set of tags that some clients have. A source must match one set as a whole.
type inbound struct {
	of   mesh.Selector // the clients that have these tags
	tags Tags
	// labels adds the client's labels to the tags.
	labels bool
}

// clients translates a source into a selector of the clients whose tags on this inbound match it. ok is false if none
// can match.
func (in inbound) clients(source Tags, denies bool) (out mesh.Selector, ok bool) {
	out = in.of
	out.Labels = nil
	narrow := func(field *string, want string) bool {
		if want == "*" {
			return true
		}
		*field = cmp.Or(*field, want)
		return *field == want
	}
	labels := map[string]string{}
	maps.Copy(labels, in.of.Labels)
	for key, want := range source {
		got, fixed := in.tags[key]
		switch {
		case fixed:
			ok = want == "*" || want == got
		case key == namespaceTag:
			ok = narrow(&out.Namespace, want)
		case key == accountTag:
			ok = narrow(&out.ServiceAccount, want)
		case key == zoneTag:
			ok = narrow(&out.Cluster, want)
		case slices.Contains(unknownTags, key):
			ok = in.labels && denies
		// These tags come only from the inbound, never from a label.
		case key == serviceTag || key == nameTag || key == portTag:
			ok = false
		default:
			// Any other tag must be a label of the client.
			got, fixed = labels[key]
			usable := denies || !reserved(key)
			fits := !fixed || want == "*" || want == got
			ok = in.labels && usable && fits
			if !fixed {
				labels[key] = want
			}
		}
		if !ok {
			return out, false
		}
	}
	if len(labels) > 0 {
		out.Labels = labels
	}
	return out, true
}

// own returns the inbound that every workload has by its identity, whose service is SERVICEACCOUNT_NAMESPACE_svc. If
// service has that form, the inbound is narrowed to that identity. Otherwise it stands for all workloads, and no
// particular service matches it.
func own(service string) inbound {
	if parts := strings.Split(service, "_"); len(parts) == 3 && parts[0] != "" && parts[1] != "" && parts[2] == "svc" {
		return inbound{mesh.Selector{Namespace: parts[1], ServiceAccount: parts[0]}, Tags{serviceTag: service}, true}
	}
	return inbound{tags: Tags{serviceTag: "*"}, labels: true}
}

// clients returns selectors of the clients that a source matches: by their own identity, through the Services that
// select them, by their controllers, and through Dataplanes. It adds a service that no client has to m.Unknown.
func (m *Mesh) clients(source Tags, denies bool) (all []mesh.Selector) {
	service := cmp.Or(source[serviceTag], "*")
	forPods := source
	if denies {
		forPods = oneServiceTag(source)
	}
	in := own(service)
	byIdentity, covers := in.clients(forPods, denies)
	known := service == "*" || len(m.byService[service]) > 0
	pods := newSelection(denies)
	if covers {
		all = append(all, byIdentity)
	} else if m.selecting.selectPods(pods, forPods) {
		known = true
	}
	if in.of.Namespace != "" && m.selectOwned(pods, in, forPods) {
		known = true
	}
	all = append(all, m.selected(pods)...)
	candidates := m.byService[service]
	if denies {
		candidates = slices.Concat(candidates, m.byService[""])
	}
	for _, d := range candidates {
		for _, s := range d.clients(source, denies) {
			identity := mesh.Client{Namespace: s.Namespace, ServiceAccount: s.ServiceAccount}
			redundant := covers && len(byIdentity.Labels) == 0 && byIdentity.Cluster == "" && byIdentity.Matches(identity)
			if !redundant {
				all = append(all, s)
			}
		}
	}
	if !known {
		m.Unknown = collect.AppendNew(m.Unknown, service)
	}
	return slices.CompactFunc(all, func(x, y mesh.Selector) bool { return reflect.DeepEqual(x, y) })
}

// oneServiceTag keeps only the most specific tag of a Service in a source. In Kuma, each tag of a Deny may come from
// another of a pod's Services.
func oneServiceTag(source Tags) Tags {
	out := maps.Clone(source)
	found := false
	for _, key := range []string{serviceTag, nameTag, portTag} {
		if found {
			delete(out, key)
		}
		found = found || cmp.Or(out[key], "*") != "*"
	}
	return out
}

// selectOwned handles a source NAME_NAMESPACE_svc, which in Kuma names the pods of the controller NAME. A Deny also
// matches their identities, because a proxy does not know its pod's controller. It returns false if there is reason to
// think that the source matches nobody.
func (m *Mesh) selectOwned(to *selection, in inbound, source Tags) bool {
	name := in.of.ServiceAccount
	byAccount := false
	byOwner := false
	m.UsesWorkloads = m.UsesWorkloads || to.denies
	for _, w := range m.workloads[in.of.Namespace] {
		if w.ServiceAccount == name {
			byAccount = true
		} else if w.named(name) {
			byOwner = true
			in.of.ServiceAccount = w.ServiceAccount
			if s, ok := in.clients(source, true); ok && to.denies {
				to.add(s)
			}
		}
	}
	// A Deny matches if a pod has such a controller. An allow never matches by controller, so such a pod suggests a
	// mistake.
	return byAccount || byOwner == to.denies
}

// named reports whether Kuma may name a workload so. The Jobs of a CronJob have its name and a number.
func (w Workload) named(name string) bool {
	return slices.ContainsFunc(w.Aliases, func(alias string) bool {
		number, ok := strings.CutPrefix(alias, name+"-")
		numbered := ok && len(number) >= 8 && strings.Trim(number, "0123456789") == ""
		return alias == name || numbered
	})
}
