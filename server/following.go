package server

import (
	"github.com/chancery-project/chancery/admin/access"
	"github.com/chancery-project/chancery/bundle/distribute"
	"github.com/chancery-project/chancery/spire/follow"
)

// openFollowing creates the controller that follows a SPIRE deployment.
func openFollowing(s *replicaState, d *distribute.Distributor) *follow.Controller {
	return follow.New(follow.Env{
		Authority: s.authority, Agents: d.Agents(), Log: s.log,
		ActorOf: access.ActorOf, RecordRead: s.reads.Record, Logger: s.logger,
	})
}
