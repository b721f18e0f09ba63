package document

import (
	"fmt"
	"maps"
	"time"
)

// Import records who restored a document from an export.
type Import struct {
	Time     time.Time `json:"time"`
	Actor    string    `json:"actor"`
	Version  uint64    `json:"version"`  // that was restored
	Exported time.Time `json:"exported"` // when it was exported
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
