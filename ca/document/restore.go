package document

import (
	"fmt"
	"maps"
	"slices"
	"time"
)

// Import records who restored a document from an export.
type Import struct {
	Time     time.Time `json:"time"`
	Actor    string    `json:"actor"`
	Version  uint64    `json:"version"`  // that was restored
	Exported time.Time `json:"exported"` // when it was exported
	// Dropped has the issuers that this restore and earlier ones are known to have dropped. It needs FormatDropped.
	Dropped []DroppedIssuer `json:"dropped,omitempty"`
}

// DroppedIssuer tells under which root the certificates of a lost issuer are trusted. The issuance log does not.
type DroppedIssuer struct {
	ID      string    `json:"id"`
	Root    string    `json:"root"`
	Expires time.Time `json:"expires"`
}

// maxDropped bounds Import.Dropped. An issuer that is not listed counts as trusted under any root.
const maxDropped = 64

// RecordDropped adds the unexpired issuers that an earlier state has or has dropped, and that d lacks, to d.Imported.
// It omits those that a cross-certificate may link to a second root.
func (d *Document) RecordDropped(earlier *Document) {
	var all []DroppedIssuer
	for _, s := range earlier.Domains {
		for a := range s.Authorities.OfKind(KindIssuer) {
			path, cross, err := a.split()
			crossed := slices.ContainsFunc(s.CrossSigned, func(c CrossSigned) bool { return c.Root == a.RootID() })
			if err == nil && len(cross) == 0 && !crossed && a.RootID() != "" {
				all = append(all, DroppedIssuer{a.ID, a.RootID(), path[0].NotAfter})
			}
		}
	}
	if earlier.Imported != nil {
		all = append(all, earlier.Imported.Dropped...)
	}
	by := d.Imported
	for _, x := range all {
		kept := slices.ContainsFunc(by.Dropped, func(y DroppedIssuer) bool { return x.ID == y.ID && x.Root == y.Root })
		for _, s := range d.Domains {
			a := s.Authorities.Get(KindIssuer, x.ID)
			kept = kept || (a != nil && a.RootID() == x.Root)
		}
		if !kept && d.Format >= FormatDropped && x.Expires.After(by.Time) && len(by.Dropped) < maxDropped {
			by.Dropped = append(by.Dropped, x)
		}
	}
}

// ReissueBy returns an exported document as the first version of a new epoch, as Reissue does, and records who restored
// the export. Replicas stay listed: one that lost its log or high-water mark must be forgotten explicitly. Unused join
// tokens and last-seen times are dropped.
func (d *Document) ReissueBy(seen uint64, by Import) (*Document, error) {
	if by.Actor == "" || len(by.Actor) > maxActor {
		return nil, fmt.Errorf("the actor's name has %d bytes; it must have 1 to %d", len(by.Actor), maxActor)
	}
	n, err := d.Reissue(seen)
	if err != nil {
		return nil, err
	}
	by.Version = d.Version
	n.Imported = &by
	// Such a token may have been used after the export.
	maps.DeleteFunc(n.JoinTokens, func(_ string, t *JoinToken) bool { return t.Used.IsZero() })
	n.forgetContacts()
	return n, nil
}
