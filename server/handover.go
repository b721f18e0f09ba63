package server

import (
	"context"

	"github.com/chancery-project/chancery/bundle/distribute"
	"github.com/chancery-project/chancery/sync/handover"
)

// openHandover opens the watcher that hands this replica's agents over while it cannot publish.
func (s *Server) openHandover(d *distribute.Distributor) *handover.Watcher {
	return handover.New(handover.Config{
		Replica: s.authority, Records: s.statusRecords, Standing: d.Agents().Standing(), Publisher: d,
		Ready: s.readyToServe, Logger: s.logger,
		Tell: func(ctx context.Context, replica string, version uint64) (bool, error) {
			return s.relay.Tell(ctx, replica, version) // the relay is opened before anything runs
		},
	})
}
