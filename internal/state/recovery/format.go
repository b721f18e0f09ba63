package recovery

import (
	"fmt"

	"github.com/chancery-project/chancery/ca/document"
	"github.com/chancery-project/chancery/ca/store"
	"github.com/chancery-project/chancery/internal/machines/rows"
)

// SettleFormat gives next the format of present, the stored document, so that a restore neither finishes nor reopens an
// upgrade. In an empty store, where present is nil, that is the backup's format. If the content of next needs a later
// one, SettleFormat raises it, and returns a warning if that locks out a release.
func SettleFormat(st store.Document, next, present, backup *document.Document) (warning string) {
	from := backup.Format
	if present != nil {
		from = present.Format
	}
	keep := from
	for _, s := range next.Domains {
		if len(s.CrossSigned) > 0 { // the certificates still exist, so their records must too
			keep = max(keep, document.CrossFormat)
		}
	}
	next.DropOptional(keep)
	next.Format = max(from, next.Needs())
	if !rows.FitInline(st, next) {
		next.Format = max(next.Format, document.RowsFormat)
	}
	effect := document.FormatEffect(from, next.Format)
	if effect == "" {
		return ""
	}
	return fmt.Sprintf("The state's format is raised from %d to %d for the restored data. %s", from, next.Format, effect)
}
