package document

import (
	"crypto/sha256"
	"encoding/binary"
	"fmt"
	"slices"

	"github.com/chancery-project/chancery/ca"
	"github.com/chancery-project/chancery/trust"
)

// Portion selects the identities that the successor serves in the phase issue: the workloads and Secrets in
// Namespaces, and Share percent of all others by a hash of their paths.
type Portion struct {
	Namespaces []string `json:"namespaces,omitempty"`
	Share      int      `json:"share"`
}

// Takes reports whether an identity is selected. It depends only on the path, so all servers agree, and an identity
// that has moved stays moved as the share grows.
func (p Portion) Takes(id trust.ID) bool {
	if namespace, _, ok := id.Workload(); ok && slices.Contains(p.Namespaces, namespace) {
		return true
	}
	if namespace, _, ok := ca.SecretOf(id); ok && slices.Contains(p.Namespaces, namespace) {
		return true
	}
	switch {
	case p.Share <= 0:
		return false
	case p.Share >= 100:
		return true
	}
	sum := sha256.Sum256([]byte(id.Path()))
	return binary.BigEndian.Uint64(sum[:])%100 < uint64(p.Share)
}

func (p *Portion) clone() *Portion {
	if p == nil {
		return nil
	}
	return &Portion{slices.Clone(p.Namespaces), p.Share}
}

// check validates the portion of a "rotation" or a "migration".
func (p Portion) check(of string) error {
	switch {
	case p.Share < 0 || p.Share > 100:
		return fmt.Errorf("the %s's share is %d; it must be 0 to 100", of, p.Share)
	case len(p.Namespaces) > MaxMigrationNamespaces:
		return fmt.Errorf("the %s lists %d namespaces; the limit is %d", of, len(p.Namespaces), MaxMigrationNamespaces)
	}
	anyDomain, _ := trust.ParseDomain("cluster.local")
	for i, ns := range p.Namespaces {
		if _, err := trust.WorkloadID(anyDomain, ns, "default"); err != nil {
			return fmt.Errorf("the %s's namespace %.80q: %w", of, ns, err)
		}
		if slices.Contains(p.Namespaces[:i], ns) {
			return fmt.Errorf("the %s lists namespace %s twice", of, ns)
		}
	}
	return nil
}

// Portion returns the identities that the successor serves in the phase issue, or false if there is no such phase.
func (r *Rotation) Portion() (Portion, bool) {
	switch {
	case r.Migration != nil:
		return Portion{r.Migration.Namespaces, r.Migration.Share}, true
	case r.Partial != nil:
		return *r.Partial, true
	}
	return Portion{}, false
}

// SetPortion validates and stores the portion of a migration or a root rotation.
func (r *Rotation) SetPortion(p Portion) error {
	if m := r.Migration; m != nil {
		next := &Migration{From: m.From, To: m.To, Share: p.Share, Namespaces: p.Namespaces}
		if err := next.Check(); err != nil {
			return err
		}
		r.Migration = next
		return nil
	}
	if err := p.check("rotation"); err != nil {
		return err
	}
	r.Partial = &p
	return nil
}

// checkPartial validates Partial.
func (r *Rotation) checkPartial() error {
	switch {
	case r.Partial == nil:
		return nil
	case r.Kind != KindRoot || r.Migration != nil:
		return fmt.Errorf("rotation %.80q is partial, which only a root rotation in one trust domain can be", r.ID)
	}
	return r.Partial.check("rotation")
}
