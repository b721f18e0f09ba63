package phases

import (
	"crypto/x509"
	"maps"
	"slices"
	"time"

	"github.com/chancery-project/chancery/ca/document"
	"github.com/chancery-project/chancery/trust"
)

// This file supports a fleet whose root is external. The parent then signs the clusters' issuers with an intermediate.
// listedSigner and readmitted are the parent's side, and the methods of follower the cluster's.

// listedSigner returns the ID of the intermediate that signs the clusters' issuers under a root, and the earliest
// expiry on its path. The ID is empty if the root signs them itself, and document.NoSigner if there is no intermediate.
func listedSigner(d *document.Document, td trust.Domain, root *document.Authority) (string, time.Time) {
	if root.HasKey() {
		return "", time.Time{}
	}
	x, err := d.ClusterSigner(td, root)
	var path []*x509.Certificate
	if err == nil {
		path, err = d.Of(td).Authorities.PathToRoot(x)
	}
	if err != nil {
		return document.NoSigner, time.Time{}
	}
	first := slices.MinFunc(path, func(a, b *x509.Certificate) int { return a.NotAfter.Compare(b.NotAfter) })
	return x.ID, first.NotAfter.UTC()
}

// readmitted returns the roots that an admin has readmitted, and that were not given up again.
func readmitted(s *document.DomainState) []string {
	ids := map[string]bool{}
	tainted := s.Taints().Ever()
	for i := range s.Past {
		for _, id := range s.Past[i].Readmitted {
			if tainted[string(document.KindRoot)+id] == nil {
				ids[id] = true
			}
		}
	}
	return slices.Sorted(maps.Keys(ids))
}

// readmit lifts the taints that the parent's admin has lifted. A parent that merely lacks a taint, as after a restore,
// lifts none.
func (f *follower) readmit() {
	for _, id := range f.p.Readmitted {
		barred := f.s.Taints().Ever()[string(document.KindRoot)+id] != nil
		replacing := f.s.Authorities.Get(document.KindRoot, id) != nil || (f.s.Rotation != nil && f.s.Rotation.FromRoot == id)
		if barred && !replacing && !slices.Contains(f.p.Tainted, id) {
			f.s.Taints().Discard(id)
			f.event("root %s is readmitted", id)
		}
	}
}

// renewRoots takes over the roots that their CA has renewed with the same key.
func (f *follower) renewRoots() {
	var changed []*x509.Certificate
	for i := range f.p.Roots {
		cert, _ := certificateOf(&f.p.Roots[i])
		if a := f.s.Authorities.Get(document.KindRoot, f.p.Roots[i].ID); a != nil {
			if have, err := a.X509(); err == nil && !have.Equal(cert) {
				changed = append(changed, cert)
			}
		}
	}
	if len(changed) > 0 && f.s.RenewRoots(changed, f.now) {
		f.event("a renewed root replaces its earlier certificate")
	}
}
