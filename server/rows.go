package server

import (
	"context"

	"github.com/chancery-project/chancery/ca/rows"
	"github.com/chancery-project/chancery/internal/limits"
)

// openRows opens the table of machines, join tokens and registrations, and exports the limits of the stored data.
func (s *core) openRows(ctx context.Context) (err error) {
	s.rows, err = rows.Open(ctx, rows.Config{
		Replica: s.authority.Replica, Store: s.store, Logger: s.logger,
	})
	if err != nil {
		return err
	}
	limits.DeclareCapacity(s.registry, "machine_and_registration_bytes", s.rows.Usage)
	limits.DeclareCapacity(s.registry, "registration_backlog_bytes", s.rows.Backlog)
	limits.DeclareCapacity(s.registry, "document_bytes", s.authority.Size)
	return nil
}
