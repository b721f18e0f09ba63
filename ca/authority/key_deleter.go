package authority

import (
	"context"
	"log/slog"
	"sync"
	"time"

	"github.com/chancery-project/chancery/ca/document"
	"github.com/chancery-project/chancery/ca/keys"
	"github.com/chancery-project/chancery/ca/replica"
)

// deleteWait limits the wait for a key store to delete keys, during which the document cannot change.
const deleteWait = 5 * time.Second

// keyDeleter deletes from the key store the keys that the document does not refer to.
type keyDeleter struct {
	replica *replica.Replica
	logger  *slog.Logger

	store     keys.Store // nil if keys are sealed into the document
	undeleted sync.Map   // the references of keys that the key store has not deleted in time
}

// afterWrite deletes the keys that a change by this replica made unnecessary.
func (d *keyDeleter) afterWrite(ctx context.Context, before, after *document.Document) {
	if d.store != nil {
		d.deleteUnneeded(ctx, before.KeyRefs(), after.KeyRefs())
	}
}

// deleteUnneeded deletes from the key store the references in have that are not in needed. Those that it cannot delete
// within deleteWait are left to retry.
func (d *keyDeleter) deleteUnneeded(ctx context.Context, have, needed map[string]bool) {
	ctx, cancel := context.WithTimeout(ctx, deleteWait)
	defer cancel()
	for ref := range have {
		keys.DropUnneeded(ctx, d.store, map[string]bool{ref: true}, needed, d.logger)
		if ctx.Err() != nil && !needed[ref] {
			d.undeleted.Store(ref, true)
		}
	}
}

// retry tries again to delete the keys for which deleteUnneeded ran out of time.
func (d *keyDeleter) retry(ctx context.Context) {
	left := map[string]bool{}
	for ref := range d.undeleted.Range {
		d.undeleted.Delete(ref)
		left[ref.(string)] = true
	}
	if len(left) > 0 {
		d.deleteUnneeded(ctx, left, d.replica.Document().KeyRefs())
	}
}

// deleteUnused deletes generated keys that were never stored in the document from the key store.
func (d *keyDeleter) deleteUnused(ctx context.Context, made ...document.Key) {
	for _, key := range made {
		if key.Ref == "" {
			continue
		}
		if err := d.store.Delete(context.WithoutCancel(ctx), key.Ref); err != nil {
			d.logger.Warn("failed to delete the key of an unused authority", "key", key.Ref, "reason", err.Error())
		}
	}
}
