package destinationrule

import (
	"iter"

	"github.com/chancery-project/chancery/mesh"
	"github.com/chancery-project/chancery/mesh/registry"
)

// RequiringTLS yields each rule that requires TLS on some port, with the namespaces that it is exported to. x may be
// nil.
func (x *Index) RequiringTLS() iter.Seq2[*registry.Object, mesh.Rule] {
	return func(yield func(*registry.Object, mesh.Rule) bool) {
		if x == nil {
			return
		}
		for _, byNamespace := range x.groups {
			for namespace, g := range byNamespace {
				for _, r := range g.rules {
					out := r.Rule
					if r.private(namespace) {
						out.Namespaces = []string{namespace}
					} else {
						out.Namespaces = r.exportedTo(namespace)
					}
					if anyTLS(&out, restricts) && !yield(r.Object, out) {
						return
					}
				}
			}
		}
	}
}

// RequiresTLS reports whether a rule forbids plaintext on a port.
func RequiresTLS(r mesh.Rule, port uint16) bool { return restricts(at(&r, port)) }
