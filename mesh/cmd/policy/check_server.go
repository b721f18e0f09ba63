package policy

import (
	"slices"
	"strings"

	"github.com/chancery-project/chancery/internal/collect"
	"github.com/chancery-project/chancery/mesh/control"
	"github.com/chancery-project/chancery/mesh/registry"
	"github.com/chancery-project/chancery/policy"
)

// This file lets `policy check` warn about a server's objects as it does about those of files.

// checkServer reports the server's warnings, except about the objects that files or a cluster have supplied too.
func (r *report) checkServer(in *Input) {
	own := collect.Set(slices.Concat(in.registry.objects, in.kuma.objects),
		func(o *registry.Object) policy.Ref { return *control.RefOf(o.Key) })
	said := slices.Clone(r.Warnings)
	for _, x := range in.ofServer.Warnings {
		// A warning without an object starts with the place where the server has read it.
		repeats := func(p problemJSON) bool { return strings.HasSuffix(x.Message, p.Message) }
		if (x.Object != nil && !own[*x.Object]) || (x.Object == nil && !slices.ContainsFunc(said, repeats)) {
			r.warn(problemJSON{x.Lint, sourceServer, x.Object, x.Field, x.Message})
		}
	}
}
