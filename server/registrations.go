package server

import (
	"github.com/chancery-project/chancery/admin/access"
	"github.com/chancery-project/chancery/bundle/distribute"
	"github.com/chancery-project/chancery/ca/document"
	"github.com/chancery-project/chancery/internal/limits"
	"github.com/chancery-project/chancery/machine/registrations"
)

func (s *core) openRegistrations(names registrations.Names, d *distribute.Distributor) *registrations.Registry {
	r := registrations.New(registrations.Config{
		Rows: s.rows, Domain: s.authority.Domain(), Profile: s.settings.profile, Log: s.log,
		ActorOf: access.ActorOf, RecordRead: s.reads.Record,
		TeamOf: func(r *document.Registration) (string, bool) { return s.scopes().TeamOf(r) },
		Names:  names, Issuer: s.authority.Issuer, JWTTTL: s.settings.jwt.TokenTTL(),
		Revoked: func(id string) bool { return d.Revoked().Identity(id) },
	})
	limits.DeclareCapacity(s.registry, "registrations_per_target", r.Usage)
	return r
}
