package policy

import (
	"cmp"
	"encoding/json"
	"slices"

	"github.com/chancery-project/chancery/internal/collect"
	"github.com/chancery-project/chancery/internal/yamldoc"
	"github.com/chancery-project/chancery/kube/reload"
	"github.com/chancery-project/chancery/kube/volumes"
	"github.com/chancery-project/chancery/mesh/control"
	"github.com/chancery-project/chancery/mesh/destinationrule"
	"github.com/chancery-project/chancery/mesh/inject"
	"github.com/chancery-project/chancery/mesh/registry"
	"github.com/chancery-project/chancery/mesh/unenforced"
	"github.com/chancery-project/chancery/mesh/wds"
	"github.com/chancery-project/chancery/policy"
)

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

// add adds a document if it is of a checked kind, and reports whether it counts as a policy. Only a
// DestinationRule does.
func (r *registryObjects) add(d yamldoc.Document, source, namespace string) bool {
	d = registry.Typed(d)
	kind := registry.KindOf(checkedKinds, d)
	if r.wanted && d.Kind == registry.Services.Kind && d.Group() == "" {
		service := registry.Decode("", registry.Services, d.JSON, namespace)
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
	o := registry.DecodeDocument(cluster, kind, d, namespace)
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

// addCluster adds the registry's objects from a cluster's objects in JSON, and warns of the restrictions among
// them that are not enforced.
func (r *registryObjects) addCluster(objects [][]byte, namespace string, said *remarks) {
	for _, data := range objects {
		var head struct {
			APIVersion, Kind string
			Metadata         registry.Name
		}
		if json.Unmarshal(data, &head) == nil {
			d := yamldoc.Document{APIVersion: head.APIVersion, Kind: head.Kind, JSON: data}
			r.add(d, sourceCluster, namespace)
			if why := unenforced.Why(d); why != "" && d.Group() != "" && unenforced.MayRestrict(d) {
				d.Name = head.Metadata.String()
				said.skipped(sourceCluster, unenforced.Describe(d, why))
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
func reviewPod(d yamldoc.Document, source string, said *remarks) {
	t := new(template)
	if !said.checking || json.Unmarshal(d.JSON, t) != nil {
		return
	}
	for t.Spec.Template != nil || t.Spec.JobTemplate != nil {
		t = cmp.Or(t.Spec.Template, t.Spec.JobTemplate)
	}
	for _, message := range inject.Review(t.Metadata.Labels, t.Metadata.Annotations) {
		said.skipped(source, about(d)+message)
	}
}

// reviewVolumes records an object's mistakes with the CSI driver's volumes, and with the annotation for reloads.
func (r *registryObjects) reviewVolumes(d yamldoc.Document, source, subject string) {
	if !r.wanted {
		return
	}
	for _, mistake := range append(volumes.CheckObject(d.JSON), reload.CheckObject(d.JSON, "")...) {
		r.volumes = append(r.volumes, Wrong{source, subject + ": " + mistake})
	}
}
