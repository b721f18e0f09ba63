package statusrecord

import (
	"context"
	"slices"

	"github.com/chancery-project/chancery/ca/document"
	"github.com/chancery-project/chancery/ca/keys"
)

// KeepRevoked keeps the certificates on the CRLs that the replicas had found before the recovery from a theft. former
// has the stolen sealing keys, which their records need. Call it before the first write.
//
// The thief may have written such a record, so only its revoked certificates are taken, and only once. Its log does not
// count as searched.
func (b *Store) KeepRevoked(ctx context.Context, former *keys.Sealer, d *document.Document) error {
	c := b.config
	all, err := c.Store.StatusRecords(ctx)
	if err != nil {
		return err
	}
	r := d.Of(c.Domain).Recovered
	for _, l := range d.Logs {
		heir := HeirName(l.Replica, l.ID)
		// Skip a log whose certificates were already kept, and one that the recovery did not close.
		if _, err := decode(all[heir], c.Sealer, c.Domain, heir); err == nil || !slices.Contains(r.Logs, l.Key) {
			continue
		}
		for _, name := range []string{l.Replica, heir} {
			n, err := decode(all[name], former, c.Domain, name)
			if err != nil || n.LogID != l.ID || len(n.Revoked) == 0 {
				continue
			}
			kept := Record{Replica: heir, Seen: r.Time, Format: n.Format, LogID: l.ID}
			kept.Share(Shared{Revoked: n.Revoked, packed: n.packed})
			data, err := kept.encode(c.Sealer, c.Domain)
			if err == nil {
				err = b.put(ctx, heir, data)
			}
			if err != nil {
				return err
			}
			break
		}
	}
	return nil
}
