package server

import (
	"github.com/chancery-project/chancery/bundle/distribute"
	"github.com/chancery-project/chancery/rotate/bundlekey"
)

// openBundleKeys creates the controller that rotates the bundle key.
func openBundleKeys(s *replicaState, d *distribute.Distributor) *bundlekey.Controller {
	return bundlekey.New(bundlekey.Env{
		Authority: s.authority, StatusRecords: s.statusRecords, Consumers: d.Consumers(), Sealer: s.sealer,
		Keys: s.keys.Store(), InStore: !s.keys.SealsNewKeys(),
		Joins: s.settings.Sources.followed().Joins, Agents: d.Agents(),
		Log: s.log, RecordRead: s.reads.Record, Logger: s.logger,
	})
}
