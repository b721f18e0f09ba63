package fleet

import (
	"fmt"
	"slices"

	"github.com/chancery-project/chancery/ca/document"
)

// checkSharedRoot refuses the first state of a parent if following it could cut this CA off from other CAs under its
// present root. Their workloads do not trust the parent's root, and only the gate "siblings" can wait until they do.
func (f *Follower) checkSharedRoot(d *document.Document, st *state, have *document.Parent) error {
	c := f.config
	issuer, err := d.Active(c.Domain, document.KindIssuer)
	if err != nil || (have != nil && have.Pin == c.Pin) { // a new CA, or not the parent's first state
		return nil
	}
	root := d.Of(c.Domain).Authorities.Get(document.KindRoot, issuer.RootID())
	// No other CA can share a root whose key this CA holds, and a root that the parent lists stays trusted.
	if root == nil || root.HasKey() || st.Root(root.ID) != nil {
		return nil
	}
	// A stolen root must be left at once. A new pin that the same parent has announced is no change of parents.
	newTheft := c.Stolen != "" && (have == nil || !slices.Contains(have.Replaced, c.Stolen))
	sameParent := have != nil && have.Keys.Pin == c.Pin
	if stolen := newTheft || root.Tainted != nil || slices.Contains(st.Tainted, root.ID); stolen || sameParent {
		return nil
	}
	if c.DeclaresSiblings() {
		if err := c.Distribution.CheckHasSiblings(); err != nil {
			return fmt.Errorf("this CA joins once it is in touch with the others under its root: %w", err)
		}
		return nil
	}
	return fmt.Errorf("nothing was changed, because other CAs may share this CA's root %s, and their workloads would "+
		"reject certificates under the parent's. First list all CAs under that root in `siblings`, in each of them, "+
		"and then join them in any order. If there are none, set `siblings: []`. See "+
		"docs/clusters/layouts.md#clusters-that-share-a-root", root.ID)
}
