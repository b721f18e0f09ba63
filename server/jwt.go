package server

import (
	"github.com/chancery-project/chancery/admin/access"
	"github.com/chancery-project/chancery/bundle/distribute"
	"github.com/chancery-project/chancery/bundle/jwtkeys"
)

// openJWT creates the controller of the keys that sign JWT-SVIDs.
func openJWT(s *replicaState, d *distribute.Distributor) *jwtkeys.Controller {
	parent := s.settings.Sources.followed()
	return jwtkeys.Open(s.settings.jwt, jwtkeys.Env{
		Authority: s.authority, Agents: d.Agents().JWT, Replicas: s.statusRecords, Sealer: s.sealer,
		Clock: s.clock.monitor, BundleKey: d, Readers: s.settings.federation.Readers(),
		Follows: parent.Pin != "", Cluster: parent.Cluster,
		Log: s.log, ActorOf: access.ActorOf, RecordRead: s.reads.Record, Logger: s.logger, Metrics: s.registry,
	})
}
