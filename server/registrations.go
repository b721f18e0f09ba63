package server

import (
	"github.com/chancery-project/chancery/admin/access"
	"github.com/chancery-project/chancery/bundle/distribute"
	"github.com/chancery-project/chancery/internal/limits"
	"github.com/chancery-project/chancery/machine/registrations"
)

// openRegistrations creates the registry of workload registrations, and exports its limit.
func openRegistrations(
	s *replicaState, names registrations.Names, teams registrations.Teams, d *distribute.Distributor,
) *registrations.Registry {
	r := registrations.New(registrations.Config{
		Rows: s.rows, Domain: s.authority.Domain(), Profile: s.settings.profile, Log: s.log,
		ActorOf: access.ActorOf, RecordRead: s.reads.Record,
		Teams: teams, Names: names, Authority: s.authority.Signing, JWTTTL: s.settings.tokenTTL(), Revocations: d,
	})
	limits.DeclareCapacity(s.registry, "registrations_per_target", r.Usage)
	return r
}
