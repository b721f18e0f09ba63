package sds

import (
	"path/filepath"
	"slices"
	"strings"

	"github.com/chancery-project/chancery/api/delivery"
	"github.com/chancery-project/chancery/trust"
)

// View is an immutable snapshot of everything that one caller may see.
type View struct {
	// Identities lists the caller's identities, the default first. If it is empty, the caller is known but nothing has
	// been issued to it yet, and its streams wait.
	Identities []*trust.Identity

	// Hints holds the Workload API hint for each of Identities. It may be shorter.
	Hints []string

	// Origins tells a writer of files which identities are registered, and which is the machine's. It may be nil.
	Origins *delivery.Origins

	// JWT holds the source of JWT-SVIDs for each of Identities; each must be comparable. JWTKeys validates tokens,
	// also while the caller has no identity yet. Without both, the JWT methods of the Workload API are unimplemented.
	JWT     []JWTSource
	JWTKeys JWTKeys

	// Bundles lists the trust bundles with their CRLs: first the local one, which includes the CA's other trust domains
	// (MigrationBundles), then the federated ones.
	Bundles []*trust.Bundle

	// Synced is set once a server has confirmed Bundles. A trust domain that they lack is then not trusted.
	Synced bool

	// Naming maps a service, "NS/NAME", to the identities that may serve it. An empty list allows none.
	Naming map[string][]trust.ID

	// LoadsNaming is set if services missing from Naming are being looked up, so that their names are pending instead of
	// unknown.
	LoadsNaming bool

	// Generation grows with each change of the view.
	Generation uint64

	// Pod is the caller's pod, in node mode. It is the same in all views of one caller.
	Pod *Pod

	// Workload, if set, is what the Workload API serves instead of this view. SDS serves its identities by their
	// SPIFFE IDs, but never as NameDefault.
	Workload *View

	// KeysInMemory is set if the caller's registration or pod says what HeaderKeysInMemory does.
	KeysInMemory bool

	// Signal is what the caller's pod asks for after each update. It is set only for the CSI driver, and may be nil.
	Signal *delivery.Signal

	// Withdrawn, if set, closes the caller's streams with PermissionDenied. It is a reason as in Refused. See
	// Config.Withdraws.
	Withdrawn string
}

// Pod is the pod that a view is for.
type Pod struct {
	Name string   // NAMESPACE/NAME
	Dirs []string // the only directories whose files it may read
}

// Allows reports whether a resource name refers to no file outside the pod's directories.
func (p *Pod) Allows(name string) bool {
	ref, isFile := ParseFileRef(name)
	if !isFile {
		return true
	}
	inside := func(path string) bool {
		return slices.ContainsFunc(p.Dirs, func(dir string) bool {
			return strings.HasPrefix(filepath.Clean(path), dir+"/")
		})
	}
	return inside(ref.Certificates) && (ref.Key == "" || inside(ref.Key))
}

// Own returns the local bundle, or nil if there is none yet.
func (v *View) Own() *trust.Bundle {
	if len(v.Bundles) == 0 {
		return nil
	}
	return v.Bundles[0]
}

// domains returns one bundle per trust domain: first the CA's, of which former ones have no roots, then the federated
// ones. A federated bundle for one of the CA's trust domains is ignored.
func (v *View) domains() []*trust.Bundle {
	if v.Own() == nil {
		return nil
	}
	out := append([]*trust.Bundle{v.Own()}, v.Own().MigrationBundles()...)
	for _, b := range v.Bundles[1:] {
		if v.Own().Of(b.Domain()) == nil {
			out = append(out, b)
		}
	}
	return out
}

// trusted is like domains, without the CA's former trust domains.
func (v *View) trusted() []*trust.Bundle {
	return slices.DeleteFunc(v.domains(), func(b *trust.Bundle) bool { return v.isFormer(b) })
}

// isFormer reports whether b belongs to a trust domain that the CA has migrated away from.
func (v *View) isFormer(b *trust.Bundle) bool {
	return len(b.Roots()) == 0 && b.Domain() != v.Own().Domain() && v.Own().Of(b.Domain()) != nil
}

// BundleOf returns the bundle that peers verify an identity against, which is that of its own trust domain only.
func (v *View) BundleOf(id *trust.Identity) *trust.Bundle {
	for _, b := range v.domains() {
		if b.Domain() == id.ID.Domain() {
			return b
		}
	}
	if b := id.Bundle.Of(id.ID.Domain()); b != nil {
		return b
	}
	return id.Bundle
}

// Hint returns the hint of identity i. Hints must be unique in a response and at most 1,024 bytes long (SPIFFE Workload
// API, section 5.2.1), so of duplicates only the first is kept.
func (v *View) Hint(i int) string {
	if i >= len(v.Hints) || len(v.Hints[i]) > 1024 {
		return ""
	}
	for _, earlier := range v.Hints[:i] {
		if earlier == v.Hints[i] {
			return ""
		}
	}
	return v.Hints[i]
}

// TrustsOwn reports whether a name is a validation context with all local roots, so that its ACK proves which bundle
// generation the caller has. During a migration, a context for only one of the two trust domains proves nothing: a
// proxy without another context counts as unknown and blocks the migration.
func (v *View) TrustsOwn(name string) bool {
	own := v.Own()
	switch k := KindOf(name); k {
	case KindRoots, KindAll:
		return true
	case KindService:
		return own == nil || len(v.servedBy(v.Naming[strings.TrimPrefix(name, PrefixService)]).own) > 0
	case KindDomain:
		if own == nil {
			return false
		}
		for _, b := range append([]*trust.Bundle{own}, own.MigrationBundles()...) {
			if b.Domain().URI() == name {
				return len(b.Roots()) == len(own.All())
			}
		}
	}
	return false
}

// Narrowed reports whether a name is a validation context that had all local roots before a migration began and now
// covers only one of the two trust domains. A proxy that uses it rejects migrated peers, whatever other contexts it
// has.
func (v *View) Narrowed(name string) bool {
	own := v.Own()
	return own != nil && name == own.Domain().URI() && !v.TrustsOwn(name)
}
