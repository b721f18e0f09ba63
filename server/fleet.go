package server

import (
	"fmt"

	"github.com/chancery-project/chancery/bundle/distribute"
	"github.com/chancery-project/chancery/ca/document"
	"github.com/chancery-project/chancery/fleet"
	"github.com/chancery-project/chancery/health"
	"github.com/chancery-project/chancery/internal/process"
	"github.com/chancery-project/chancery/rotate/controller"
)

// openFleet opens both sides of a fleet of CAs: the service for the servers that follow this one, and the follower of
// its parent.
func (s *Server) openFleet(d *distribute.Distributor, rotation *controller.Manager) {
	c := s.settings
	parent := s.settings.parent.Followed()
	env := fleet.Env{
		Domain: c.domain, Authority: s.authority, StatusRecords: s.statusRecords, Distribution: d.Hierarchy(), Log: s.log,
		RecordRead: s.reads.Record, Logger: s.logger, JWT: s.jwt, Rotation: rotation,
		Machines: fleet.WatchMachines(s.rows), Global: c.mesh.GlobalNames(), Advice: c.AdviceSetup(),
	}
	follower := fleet.FollowerConfig{
		Env: env, Pin: parent.Pin, LeafTTL: c.profile.MaxTTL(), Version: process.Version(),
		Findings:   s.reportedFindings,
		Federation: s.federation, DeclaresSiblings: func() bool { return s.current().Siblings != nil },
	}
	if follower.Pin != "" {
		follower.Parent = s.parent.FollowedClient()
		follower.Server = parent.Server
		follower.Cluster = parent.Cluster
		follower.Stolen = parent.Stolen
		follower.Sealer = s.sealer
	}
	s.downstream = fleet.NewService(env)
	s.follower = fleet.NewFollower(follower)
	s.parent.SetFollower(s.follower)
	env.Distribution.Follows(s.follower.CutOff)
}

// reportedFindings returns what `chancery status` would show for this replica, the most severe first.
func (s *Server) reportedFindings() (out []document.ReportedFinding) {
	s.reads.Record(document.ActorParent, "status")
	state, err := s.healthState()
	if err != nil {
		return []document.ReportedFinding{
			{ID: "unchecked", Subject: "the server", Problem: fmt.Sprintf("could not be checked: %v", err)},
		}
	}
	for _, f := range health.Judge(state) {
		out = append(out, document.ReportedFinding{
			ID: f.ID, Critical: f.Severity == health.Critical, Subject: f.Subject, Problem: f.Problem,
		})
	}
	return out
}
