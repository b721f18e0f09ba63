package statusrecord

import (
	"context"
	"errors"
	"fmt"
)

// Reseal prepares the records for the removal of all sealing keys but the primary one. It rewrites the records of
// replicas that are not in live, and fails if a live replica still uses another key.
func (b *Store) Reseal(ctx context.Context, live []string) error {
	b.mu.Lock()
	ready := b.ready
	b.mu.Unlock()
	if !ready { // the stored record is still that of the previous process
		return errors.New("this server has just started and is still reading its logs; try again shortly")
	}
	if err := b.Write(ctx); err != nil {
		return err
	}
	all, err := b.config.Store.StatusRecords(ctx)
	if err != nil {
		return err
	}
	sealer := b.config.Sealer
	td := b.config.Domain
	for _, name := range live {
		if _, err := decode(all[name], sealer.Primary(), td, name); err != nil {
			return fmt.Errorf(
				"replica %s does not use this server's primary sealing key; restart it with the same key file, try "+
					"again if it has just started, or forget it if it is gone", name)
		}
		delete(all, name)
	}
	for name, raw := range all {
		n, err := decode(raw, sealer, td, name)
		if err != nil {
			continue
		} // no key opens it, so removing one loses nothing
		if raw, _, err = b.encode(n); err != nil {
			return err
		}
		if err := b.put(ctx, name, raw); err != nil {
			return err
		}
	}
	return nil
}
