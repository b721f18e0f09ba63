package rows

import (
	"time"

	"github.com/chancery-project/chancery/ca/document"
)

// An updated registration keeps its time of creation. Like an eviction, the update is recorded among the used tokens,
// which every format has. The record lets the report of a theft list the update.

// UpdatedID returns the ID of the used token that records the update of the registration with this ID.
func UpdatedID(registration string) string { return "updated-" + registration }

// RecordUpdate records that the registration with an ID has replaced another.
func RecordUpdate(tx *Tx, id string, now time.Time) {
	UsedTokens.Put(tx, UpdatedID(id), new(now.UTC().Add(keepEvicted).Truncate(time.Second)))
}

// DeleteRegistration deletes a registration, and the record of its update.
func DeleteRegistration(tx *Tx, id string) {
	Registrations.Delete(tx, id)
	if UsedTokens.Get(tx, UpdatedID(id)) != nil {
		UsedTokens.Delete(tx, UpdatedID(id))
	}
}

// UpdatedAt returns when a registration was last updated, if a document with inline entries records that.
func UpdatedAt(d *document.Document, id string) (_ time.Time, recorded bool) {
	until, recorded := d.UsedTokens[UpdatedID(id)]
	return until.Add(-keepEvicted), recorded
}
