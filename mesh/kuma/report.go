package kuma

import (
	"cmp"
	"fmt"
	"maps"
	"slices"
	"time"

	"github.com/chancery-project/chancery/health/enforcement"
	"github.com/chancery-project/chancery/internal/collect"
	"github.com/chancery-project/chancery/internal/text"
	"github.com/chancery-project/chancery/mesh"
	"github.com/chancery-project/chancery/mesh/registry"
)

// backends yields each external service with the destination of its kuma.io/service.
func (m *Mesh) backends(yield func(*mesh.Destination, *mesh.Backend) bool) {
	for _, d := range m.Destinations {
		for i := range d.External.Backends {
			if !d.External.ByAddress && !yield(d, &d.External.Backends[i]) {
				return
			}
		}
	}
}

// Dataplanes returns a workload for each Dataplane whose identity none of the known workloads has.
func (m *Mesh) Dataplanes(known []Workload) (all []Workload) {
	seen := collect.Set(known, func(w Workload) [2]string { return [2]string{w.Namespace, w.ServiceAccount} })
	for _, d := range m.dataplanes {
		if key := [2]string{d.Of.Namespace, d.Of.ServiceAccount}; !seen[key] {
			seen[key] = true
			all = append(all, Workload{
				Name: key[0] + "/" + key[1], Client: mesh.Client{Namespace: key[0], ServiceAccount: key[1]},
			})
		}
	}
	return all
}

// Status is Kuma's part of `chancery mesh status`.
type Status struct {
	Mode Mode `json:"mode"`
	// Enforced is false in report mode, with passthrough, and if the proxy of some client cannot enforce permissions.
	Enforced bool            `json:"enforced"`
	Services []ServiceStatus `json:"externalServices"`
	Warnings []string        `json:"warnings,omitempty"`
	// Exceptions are the clients that are not known to enforce the permissions. Only a server sets it.
	Exceptions enforcement.Shares `json:"exceptions,omitempty"`
}

// ServiceStatus describes an ExternalService.
type ServiceStatus struct {
	Name string `json:"name"`
	// Host is SERVICE.mesh, and VirtualIP the address that clients dial for it.
	Host      string `json:"host"`
	VirtualIP string `json:"virtualIP"`
	// By names the objects that decide; empty if none matches.
	By      string `json:"by,omitempty"`
	Allowed int    `json:"allowed"`
	Denied  int    `json:"denied"`
	// DeniedWorkloads and ShadowDenied hold the first maxNamed names.
	DeniedWorkloads []string `json:"deniedWorkloads,omitempty"`
	ShadowDenied    []string `json:"shadowDenied,omitempty"`
}

const maxNamed = 100

// Summary returns the warnings, and in report mode the services that workloads would lose.
func (s *Status) Summary() []string {
	all := slices.Clone(s.Warnings)
	for _, one := range s.Services {
		if s.Mode == Report && one.Denied > 0 {
			all = append(all, fmt.Sprintf("mesh.kuma.mode is report: %s, such as %s, would lose access to "+
				"ExternalService %s; see `chancery mesh external`",
				text.Count(one.Denied, "workload"), one.DeniedWorkloads[0], one.Name))
		}
	}
	if more := len(all) - maxNamed; more > 0 {
		return append(all[:maxNamed], fmt.Sprintf("and %d more; see `chancery mesh external`", more))
	}
	return all
}

// Status evaluates the permissions for the workloads. A workload with several pods is denied if one of them is.
func (m *Mesh) Status(workloads []Workload, passthrough bool) *Status {
	out := m.Overview(passthrough)
	out.Services = m.evaluate(workloads)
	return out
}

// PassthroughGap is the warning about permissions beside passthrough.
const PassthroughGap = "permissions for external services cannot be enforced while passthrough is on, because a " +
	"client can dial their addresses directly; set mesh.passthrough to false"

// Overview returns a Status without its services. Evaluating those costs one decision for each service and workload.
func (m *Mesh) Overview(passthrough bool) *Status {
	out := &Status{Mode: m.in.Mode, Enforced: m.in.Mode == Enforce && !passthrough}
	if passthrough {
		out.Warnings = append(out.Warnings, PassthroughGap)
	}
	if e := m.in.Egress; e != nil && len(e.Endpoints) == 0 {
		out.Warnings = append(out.Warnings, "the egress "+m.in.Config.Egress+" has no ready endpoint, so no external "+
			"service can be reached")
	}
	out.Warnings = append(out.Warnings, m.objectWarnings()...)
	out.Warnings = append(out.Warnings, m.Notes()...)
	return out
}

// evaluate counts the allowed and the denied workloads of each external service. It leaves out pods that declare no
// proxy, and adds the identities that only Dataplanes describe.
func (m *Mesh) evaluate(workloads []Workload) []ServiceStatus {
	out := []ServiceStatus{}
	workloads = slices.DeleteFunc(slices.Clone(workloads), func(w Workload) bool { return w.Unlabeled })
	workloads = slices.Concat(workloads, m.Dataplanes(workloads))
	for d, b := range m.backends {
		all := map[string]bool{}
		denied := map[string]bool{}
		shadowed := map[string]bool{}
		for _, w := range workloads {
			all[w.Name] = true
			if r := d.External.Decide(b, w.Client); r.Deny {
				denied[w.Name] = true
			} else if r.Shadow {
				shadowed[w.Name] = true
			}
		}
		out = append(out, ServiceStatus{
			b.Name, d.Hosts[0], d.Addresses[""][0].String(), b.By, len(all) - len(denied), len(denied), first(denied),
			first(shadowed),
		})
	}
	return out
}

// objectWarnings describes the closed services, and then Warnings. A tenant's namespace gets one line, at the end, so
// that it cannot crowd out the others.
func (m *Mesh) objectWarnings() (all []string) {
	for _, s := range m.services {
		if s.Closed {
			all = append(all, "ExternalService "+s.Backend.Name+" is invalid or unsupported, so no client reaches it")
		}
	}
	tenants := map[string]string{}
	for _, w := range m.Warnings {
		o := w.Object
		line := o.Kind.Kind + " " + o.Name.String() + " " + w.Message
		if p, ok := o.Value.(*meshPermission); !ok || p.Universal || o.Namespace == m.in.SystemNamespace() {
			all = append(all, line)
		} else if tenants[o.Namespace] == "" {
			tenants[o.Namespace] = line
		} else {
			tenants[o.Namespace] = "the MeshTrafficPermissions of the namespace " + o.Namespace +
				" are ignored: they are not in " + m.in.SystemNamespace()
		}
	}
	for _, namespace := range slices.Sorted(maps.Keys(tenants)) {
		all = append(all, tenants[namespace])
	}
	return all
}

// Notes describes the sources that can match no client, and the namespaces that they cannot match exactly.
func (m *Mesh) Notes() (all []string) {
	for _, name := range m.Unknown {
		all = append(all, "the source "+serviceTag+": "+name+" matches no client: no known Dataplane, Service or "+
			"workload has that tag (docs/integrations/kuma.md#a-clients-tags)")
	}
	for _, namespace := range slices.Sorted(maps.Keys(m.exceeded)) {
		all = append(all, "the namespace "+namespace+" has an invalid Service, or too many Services or identities "+
			"that match one source: a Deny matches all of its clients, and an allow none "+
			"(docs/integrations/kuma.md#who-can-change-what)")
	}
	return all
}

// first returns the first maxNamed names, sorted.
func first(names map[string]bool) []string {
	return slices.Sorted(maps.Keys(names))[:min(len(names), maxNamed)]
}

// Change is a workload that loses or gains access to an ExternalService.
type Change struct {
	// Result is Loses or Gains.
	Result   string `json:"result"`
	Workload string `json:"workload"`
	Service  string `json:"externalService"`
	// Old and New name what decides.
	Old string `json:"old"`
	New string `json:"new"`
}

// Results of a Change.
const (
	Loses = "loses"
	Gains = "gains"
)

// Diff returns the changes of access, losses first. olds and news are the same workloads before and after.
func Diff(oldMesh, newMesh *Mesh, olds, news []Workload) []Change {
	type side struct {
		x *mesh.External
		b *mesh.Backend
	}
	services := map[string][2]side{}
	for i, m := range []*Mesh{oldMesh, newMesh} {
		for d, b := range m.backends {
			pair := services[b.Name]
			pair[i] = side{d.External, b}
			services[b.Name] = pair
		}
	}
	decide := func(s side, w Workload) (allowed bool, by string) {
		if s.b == nil {
			return false, "no such service"
		}
		r := s.x.Decide(s.b, w.Client)
		if r.Deny && r.By == "default" {
			return false, cmp.Or(s.b.By, "no permission")
		}
		return !r.Deny, r.By
	}
	changes := map[Change]bool{}
	for name, pair := range services {
		for i := range news {
			before, oldBy := decide(pair[0], olds[i])
			if after, newBy := decide(pair[1], news[i]); before && !after {
				changes[Change{Loses, news[i].Name, name, oldBy, newBy}] = true
			} else if after && !before {
				changes[Change{Gains, news[i].Name, name, oldBy, newBy}] = true
			}
		}
	}
	return slices.SortedFunc(maps.Keys(changes), func(x, y Change) int {
		return cmp.Or(cmp.Compare(y.Result, x.Result), cmp.Compare(x.Service, y.Service),
			cmp.Compare(x.Workload, y.Workload), cmp.Compare(x.Old, y.Old), cmp.Compare(x.New, y.New))
	})
}

// UsesZones reports whether a permission depends on the client's zone.
func (m *Mesh) UsesZones() bool {
	for _, r := range m.rules {
		if slices.ContainsFunc(r.Clients, func(s mesh.Selector) bool { return s.Cluster != "" }) {
			return true
		}
	}
	return false
}

// Applied returns the objects as they would be if they replaced the existing ones. An API server sets creation times,
// which break ties: a TrafficPermission keeps that of the one that it replaces, and a new one gets now. Nothing
// changes unless the existing objects include some of a cluster.
func Applied(existing, objects []*registry.Object, now time.Time) []*registry.Object {
	created := map[string]time.Time{}
	cluster := false
	for _, o := range existing {
		cluster = cluster || o.Cluster != registry.Files
		if p, ok := o.Value.(*permission); ok {
			created[p.Name] = p.Created
		}
	}
	out := slices.Clone(objects)
	for i, o := range out {
		if p, ok := o.Value.(*permission); ok && cluster && !p.Universal && o.Cluster == registry.Files {
			object := *o
			value := *p
			value.Created, ok = created[p.Name]
			if !ok {
				value.Created = now
			}
			object.Value = &value
			out[i] = &object
		}
	}
	return out
}
