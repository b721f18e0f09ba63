package policy

import (
	"cmp"
	"fmt"
	"slices"
	"strings"

	"github.com/chancery-project/chancery/mesh/control"
	"github.com/chancery-project/chancery/mesh/registry"
	"github.com/chancery-project/chancery/policy"
	"github.com/chancery-project/chancery/policy/istio/meshconfig"
	"github.com/chancery-project/chancery/policy/lint"
)

// This file lets `policy check` report on the mesh objects that are not policies, such as DestinationRules,
// ServiceEntries and Gateways, and warn about what Chancery does not enforce.

// checkRegistry reports the errors and warnings of the registry's objects, the mistakes in volumes, and everything that
// is not enforced.
func (r *report) checkRegistry(in *Input) {
	if c := in.registry.config; c == nil || c.EnforcesRegistryOnly() { // the config may be read after the files
		in.remarks.unenforced = slices.DeleteFunc(in.remarks.unenforced, func(x Wrong) bool {
			return strings.HasSuffix(x.Message, meshconfig.RegistryOnlyOff)
		})
	}
	r.Objects += in.registry.rules
	for _, o := range in.registry.objects {
		r.object(o, control.RefOf(o.Key))
	}
	r.checkEgress(in)
	said := map[Wrong]bool{} // the pods of one workload have the same mistakes
	for _, one := range in.registry.volumes {
		if !said[one] {
			said[one] = true
			r.warn(problemJSON{Lint: lint.Reading, Source: one.At, Message: one.Message})
		}
	}
	for _, one := range in.remarks.unenforced {
		r.warn(problemJSON{Lint: lint.Ignored, Source: one.At, Message: one.Message})
	}
}

// checkEgress reports what a server would make of the ServiceEntries, Sidecars and DestinationRules together. Without
// the server's config, it first assumes that mesh.egressNamespaces lists every namespace. It then reviews them again
// with the default config, and notes the objects that would have no effect.
func (r *report) checkEgress(in *Input) {
	objects := slices.Concat(in.registry.objects, in.registry.services)
	closedBy := in.ofServer.ClosedBy
	if in.settings.Mesh.RegistryOnly {
		closedBy = control.ClosedByMeshConfig
	}
	assumed := control.Config{RootNamespace: in.settings.Mesh.RootNamespace, EgressNamespaces: []string{"*"}}
	note := func(x control.Remark, condition string) {
		r.Notes = append(r.Notes, fmt.Sprintf("%s: %s %s: %s%s", x.Source, x.Kind.Kind, x.Name, condition, x.Message))
	}
	said := map[control.Remark]bool{}
	for _, x := range control.Review(*cmp.Or(in.registry.config, &assumed), closedBy, objects) {
		said[x] = true
		if x.Note {
			note(x, "")
		} else {
			r.warn(problemJSON{Lint: lint.Ignored, Source: x.Source, Object: control.RefOf(x.Key), Message: x.Message})
		}
	}
	if in.registry.config != nil {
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
