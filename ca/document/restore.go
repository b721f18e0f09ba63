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
	// Issuers has those that this restore and earlier ones have kept or dropped. It needs FormatImportedIssuers.
	Issuers []KnownIssuer `json:"issuers,omitempty"`
}

// KnownIssuer tells under which root an issuer's certificates are trusted, also after the state has lost the issuer.
// The issuance log does not tell that.
type KnownIssuer struct {
	ID      string    `json:"id"`
	Root    string    `json:"root"`
	Expires time.Time `json:"expires"`
}

// maxKnownIssuers bounds Import.Issuers. An issuer that is not listed may count as trusted under any root.
const maxKnownIssuers = 64

// RecordIssuers adds the unexpired issuers that an earlier state has, or has recorded, to d.Imported. It omits those
// that a cross-certificate may link to a second root.
func (d *Document) RecordIssuers(earlier *Document) {
	var all []KnownIssuer
	for _, s := range earlier.Domains {
		for a := range s.Authorities.OfKind(KindIssuer) {
			path, cross, err := a.split()
			crossed := slices.ContainsFunc(s.CrossSigned, func(c CrossSigned) bool { return c.Root == a.RootID() })
			if err == nil && len(cross) == 0 && !crossed && a.RootID() != "" {
				all = append(all, KnownIssuer{a.ID, a.RootID(), path[0].NotAfter})
			}
		}
	}
	if earlier.Imported != nil {
		all = append(all, earlier.Imported.Issuers...)
	}
	by := d.Imported
	for _, x := range all {
		listed := slices.ContainsFunc(by.Issuers, func(y KnownIssuer) bool { return x.ID == y.ID && x.Root == y.Root })
		if !listed && d.Format >= FormatImportedIssuers && x.Expires.After(by.Time) && len(by.Issuers) < maxKnownIssuers {
			by.Issuers = append(by.Issuers, x)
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
