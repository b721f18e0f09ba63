package server

import (
	"github.com/chancery-project/chancery/bundle/distribute"
	"github.com/chancery-project/chancery/bundle/federation"
	"github.com/chancery-project/chancery/bundle/jwtkeys"
	"github.com/chancery-project/chancery/ca/document"
	"github.com/chancery-project/chancery/fleet"
	"github.com/chancery-project/chancery/internal/process"
	"github.com/chancery-project/chancery/rotate/controller"
)

// fleetInputs are the components that the two sides of a fleet use, besides the replica's state.
type fleetInputs struct {
	distributor *distribute.Distributor
	rotation    *controller.Manager
	jwt         *jwtkeys.Controller
	federation  *federation.Controller
	findings    func() []document.ReportedFinding // of this replica, for its parent
}

// openFleet opens both sides of a fleet of CAs: the service for the servers that follow this one, and the follower of
// its parent.
func openFleet(s *replicaState, in fleetInputs) (*fleet.Service, *fleet.Follower) {
	c := s.settings
	parent := c.Sources.followed()
	env := fleet.Env{
		Domain: s.domain, Authority: s.authority, StatusRecords: s.statusRecords, Log: s.log,
		Distribution: in.distributor.Hierarchy(), RecordRead: s.reads.Record, Logger: s.logger, JWT: in.jwt,
		Rotation: in.rotation.Planner.Hierarchy, Machines: fleet.WatchMachines(s.rows), Global: c.Needs.FleetPeers,
		Advice: c.Sources.AdviceSetup(),
	}
	config := fleet.FollowerConfig{
		Env: env, Pin: parent.Pin, LeafTTL: c.profile.MaxTTL(), Version: process.Version(), Findings: in.findings,
		Federation: in.federation, DeclaresSiblings: func() bool { return s.current.Load().Siblings != nil },
	}
	if config.Pin != "" {
		config.Parent = s.parent.FollowedClient()
		config.Server = parent.Server
		config.Cluster = parent.Cluster
		config.Stolen = parent.Stolen
		config.Sealer = s.sealer
	}
	downstream := fleet.NewService(env)
	follower := fleet.NewFollower(config)
	if config.Pin != "" {
		s.parent.SetFollower(follower)
	}
	env.Distribution.Follows(follower.CutOff)
	return downstream, follower
}
