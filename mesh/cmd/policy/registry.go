package policy

import (
	"cmp"
	"encoding/json"
	"fmt"
	"slices"
	"strings"

	"github.com/chancery-project/chancery/internal/collect"
	"github.com/chancery-project/chancery/internal/yamldoc"
	"github.com/chancery-project/chancery/kube/volumes"
	"github.com/chancery-project/chancery/mesh/control"
	"github.com/chancery-project/chancery/mesh/destinationrule"
	"github.com/chancery-project/chancery/mesh/inject"
	"github.com/chancery-project/chancery/mesh/registry"
	"github.com/chancery-project/chancery/mesh/unenforced"
	"github.com/chancery-project/chancery/mesh/wds"
	"github.com/chancery-project/chancery/policy"
	"github.com/chancery-project/chancery/policy/istio/meshconfig"
	"github.com/chancery-project/chancery/policy/lint"
	"github.com/chancery-project/chancery/policy/workloads"
)

// This file lets `policy check` validate the mesh objects that are not policies, such as DestinationRules,
// ServiceEntries and Gateways, and warn about what Chancery does not enforce.

// registryObjects holds the objects of the service registry, other than Kuma's, that check validates.
type registryObjects struct {
	// wanted is set by check. No other command's result depends on these objects.
	wanted   bool
	objects  []*registry.Object
	first    map[registry.Key]string // where each object of a file was first defined
	rules    int                     // the DestinationRules among objects
	routes   bool                    // whether there is a VirtualService, which check only warns about
	config   *control.Config         // the server's, or nil if it is unknown
	services []*registry.Object
	volumes  []Wrong // mistakes in the workloads' volumes
}

// reported reports whether check has something to say about these objects: one decides on egress, or has an error or a
// warning. Input without a policy then does not count as empty.
func (r *registryObjects) reported() bool {
	return r.routes || len(r.volumes) > 0 || slices.ContainsFunc(r.objects, func(o *registry.Object) bool {
		return o.Kind == registry.ServiceEntries || o.Kind == registry.Sidecars || len(o.Errors)+len(o.Warnings) > 0
	})
}

// checkedKinds are the kinds of registryObjects. An object of Kuma's is among them only if it is misspelled, and so
// invalid; kumaDocument takes the others first.
var checkedKinds = append(unenforced.MeshKinds(), wds.Gateways, registry.Sidecars)

// registryDocument adds a document if it is of a checked kind, and reports whether it counts as a policy. Only a
// DestinationRule does.
func (w *World) registryDocument(d yamldoc.Document, source string) bool {
	d = registry.Typed(d)
	r := &w.registry
	kind := registry.KindOf(checkedKinds, d)
	if r.wanted && d.Kind == registry.Services.Kind && d.Group() == "" {
		service := registry.Decode("", registry.Services, d.JSON, w.namespace())
		service.Source = source
		r.services = append(r.services, service)
	}
	if r.wanted && d.Kind == "VirtualService" && d.Group() == registry.ServiceEntries.Group {
		r.routes = true
	}
	if kind == nil || !r.wanted {
		return false
	}
	cluster := registry.Files
	if source == sourceCluster {
		cluster = ""
	}
	o := registry.DecodeDocument(cluster, kind, d, w.namespace())
	o.Source = source
	switch key := (registry.Key{Kind: kind, Name: o.Name}); {
	case r.first[key] == "":
		r.first = collect.Put(r.first, key, source)
	case source == sourceCluster: // a file overrides it
		return false
	default:
		o.Errors = append(o.Errors, policy.Problem{Field: "metadata.name",
			Message: "duplicate, first defined at " + r.first[key]})
	}
	r.objects = append(r.objects, o)
	if kind != destinationrule.Kind {
		return false
	}
	r.rules++
	return true
}

// registryOfCluster adds the registry's objects from a cluster's objects in JSON, and warns of the restrictions among
// them that are not enforced.
func (w *World) registryOfCluster(objects [][]byte) {
	for _, data := range objects {
		var head struct {
			APIVersion, Kind string
			Metadata         registry.Name
		}
		if json.Unmarshal(data, &head) == nil {
			d := yamldoc.Document{APIVersion: head.APIVersion, Kind: head.Kind, JSON: data}
			w.registryDocument(d, sourceCluster)
			if why := unenforced.Why(d); why != "" && d.Group() != "" && unenforced.MayRestrict(d) {
				d.Name = head.Metadata.String()
				w.skipped(sourceCluster, unenforced.Describe(d, why))
			}
		}
	}
}

// template is an object or a template inside one. Following Spec leads from a CronJob or a Deployment to its pods.
type template struct {
	Metadata struct{ Labels, Annotations map[string]string }
	Spec     struct{ Template, JobTemplate *template }
}

// reviewPod records what the injection webhook would say about the metadata of a workload's pods.
func (w *World) reviewPod(d yamldoc.Document, source string) {
	t := new(template)
	if !w.registry.wanted || json.Unmarshal(d.JSON, t) != nil {
		return
	}
	for t.Spec.Template != nil || t.Spec.JobTemplate != nil {
		t = cmp.Or(t.Spec.Template, t.Spec.JobTemplate)
	}
	for _, message := range inject.Review(t.Metadata.Labels, t.Metadata.Annotations) {
		w.skipped(source, about(d)+message)
	}
}

// reviewVolumes records the mistakes in a workload's use of the CSI driver's volumes.
func (w *World) reviewVolumes(d yamldoc.Document, one *workloads.Workload) {
	if !w.registry.wanted {
		return
	}
	for _, mistake := range volumes.CheckObject(d.JSON) {
		w.registry.volumes = append(w.registry.volumes, Wrong{one.Source, fmt.Sprintf("workload %s: %s", one, mistake)})
	}
}

// skipped records something that is not enforced. It is a warning of check, and a note of other commands.
func (w *World) skipped(source, message string) {
	if w.registry.wanted {
		w.unenforced = append(w.unenforced, Wrong{source, message})
	} else if !strings.HasSuffix(message, meshconfig.RegistryOnlyOff) {
		w.Notes = append(w.Notes, source+": "+message)
	}
}

// checkRegistry reports the errors and warnings of the registry's objects, the mistakes in volumes, and everything that
// is not enforced.
func (r *report) checkRegistry(w *World) {
	if w.registry.config.EnforcesRegistryOnly() { // the config may be read after the files
		w.unenforced = slices.DeleteFunc(w.unenforced, func(x Wrong) bool {
			return strings.HasSuffix(x.Message, meshconfig.RegistryOnlyOff)
		})
	}
	r.Objects += w.registry.rules
	for _, o := range w.registry.objects {
		r.object(o, control.RefOf(o.Key))
	}
	r.checkEgress(w)
	said := map[Wrong]bool{} // the pods of one workload have the same mistakes
	for _, one := range w.registry.volumes {
		if !said[one] {
			said[one] = true
			r.warn(problemJSON{Lint: lint.Reading, Source: one.At, Message: one.Message})
		}
	}
	for _, one := range w.unenforced {
		r.warn(problemJSON{Lint: lint.Ignored, Source: one.At, Message: one.Message})
	}
}

// checkEgress reports what a server would make of the ServiceEntries, Sidecars and DestinationRules together. Without
// the server's config, it first assumes that mesh.egressNamespaces lists every namespace. It then reviews them again
// with the default config, and notes the objects that would have no effect.
func (r *report) checkEgress(w *World) {
	objects := slices.Concat(w.registry.objects, w.registry.services)
	closedBy := w.ofServer.ClosedBy
	if w.Mesh.RegistryOnly {
		closedBy = control.ClosedByMeshConfig
	}
	assumed := control.Config{RootNamespace: w.Mesh.RootNamespace, EgressNamespaces: []string{"*"}}
	note := func(x control.Remark, condition string) {
		r.Notes = append(r.Notes, fmt.Sprintf("%s: %s %s: %s%s", x.Source, x.Kind.Kind, x.Name, condition, x.Message))
	}
	said := map[control.Remark]bool{}
	for _, x := range control.Review(*cmp.Or(w.registry.config, &assumed), closedBy, objects) {
		said[x] = true
		if x.Note {
			note(x, "")
		} else {
			r.warn(problemJSON{Lint: lint.Ignored, Source: x.Source, Object: control.RefOf(x.Key), Message: x.Message})
		}
	}
	if w.registry.config != nil {
		return
	}
	assumed.EgressNamespaces = nil
	for _, x := range control.Review(assumed, closedBy, objects) {
		if x.Harmful && !said[x] {
			note(x, "with the default config, ")
		}
	}
}

// object reports the errors of a registry object, and the fields that are not enforced.
func (r *report) object(o *registry.Object, ref *policy.Ref) {
	r.faults(o.Source, ref, o.Errors)
	for _, p := range o.Warnings {
		r.warn(problemJSON{lint.Reading, o.Source, ref, p.Field, p.Message})
	}
}
