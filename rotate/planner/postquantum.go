package planner

import (
	"cmp"
	"fmt"

	"github.com/chancery-project/chancery/ca"
	"github.com/chancery-project/chancery/ca/authority"
	"github.com/chancery-project/chancery/ca/document"
)

// keyTypeNotes tells how a rotation changes the keys of SVIDs.
func (pl *Planner) keyTypeNotes(doc *document.Document, q Request) (notes []string) {
	active, err := doc.Active(pl.config.Domain, document.KindRoot)
	if err != nil || !q.replacesRoot() {
		return nil
	}
	root, _ := pl.knownRoot(q) // nil for a root that is still to be generated or offered
	from := cmp.Or(ca.KeyType(active.SVIDKeyType), ca.P256)
	to := pl.config.Authority.NextSVIDKeyType(root)
	if configured := pl.config.Authority.NextSVIDKeyType(nil); to != configured {
		notes = append(notes, fmt.Sprintf(
			"keys.svidType is %s, but the new root has a classical key, so its SVIDs get %s keys", configured, to))
	}
	if from != to {
		notes = append(notes, fmt.Sprintf(
			"SVID keys change from %s to %s; each agent switches when the new issuer signs for it", from, to))
	}
	if from != to && to.PostQuantum() {
		notes = append(notes, authority.StaysClassical)
	}
	return notes
}
