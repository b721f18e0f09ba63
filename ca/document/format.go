package document

import (
	"cmp"
	"encoding/json"
	"fmt"

	"github.com/chancery-project/chancery/ca/document/migrate"
	"github.com/chancery-project/chancery/internal/strictjson"
)

// A document's Format limits everything that the servers store, and a binary refuses a document whose Format it does
// not know. A change keeps it, unless an admin or the config raises it; see package replica.
//
// The previous release decodes strictly, so a new stored field needs the next format. Raise NewestFormat, and let a
// change that sets the field fail while Format is lower, with an error that names `chancery state upgrade`.

// NewestFormat is the newest document format that this binary reads. A new installation starts with it.
const NewestFormat = 14

// decodeAnyFormat decodes the JSON of a document.
func decodeAnyFormat(raw []byte) (*Document, error) {
	var stored struct{ Format int }
	err := json.Unmarshal(raw, &stored)
	d := new(Document)
	switch {
	case err != nil:
		return nil, fmt.Errorf("authority document: %w", err)
	case stored.Format > NewestFormat:
		return nil, fmt.Errorf("authority document has format %d; this binary supports up to %d: use a newer one. To "+
			"go back to this release, import an export from before `chancery state upgrade` into an empty store "+
			"(docs/install/upgrades.md#roll-back)", stored.Format, NewestFormat)
	case stored.Format < migrate.Target:
		d.MigratedFrom = stored.Format
		raw, err = migrate.Document(raw, stored.Format)
		if err != nil {
			return nil, fmt.Errorf("migrating the authority document from format %d: %w", stored.Format, err)
		}
	}
	if err := strictjson.Unmarshal(raw, d); err != nil {
		return nil, fmt.Errorf("authority document: %w", err)
	}
	return d, nil
}

// StoredFormat returns the format that the document has in the store.
func (d *Document) StoredFormat() int { return cmp.Or(d.MigratedFrom, d.Format) }
