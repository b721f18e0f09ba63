package server

import (
	"github.com/chancery-project/chancery/ca/document"
	"github.com/chancery-project/chancery/internal/adminapi/access"
	"github.com/chancery-project/chancery/internal/lib/limits/capacity"
	"github.com/chancery-project/chancery/internal/machines/registrations"
	"github.com/chancery-project/chancery/internal/trust/distribution"
)

func (s *core) openRegistrations(names registrations.Names, d *distribution.Distributor) *registrations.Registry {
	r := registrations.New(registrations.Config{
		Rows: s.rows, Domain: s.authority.Domain(), Profile: s.settings.profile, Log: s.log,
		ActorOf: access.ActorOf, Note: s.notes.Note,
		TeamOf: func(r *document.Registration) (string, bool) { return s.scopes().TeamOf(r) },
		Names:  names, Issuer: s.authority.Issuer, JWTTTL: s.settings.jwt.TokenTTL(),
		Revoked: func(id string) bool { return d.Revoked().Identity(id) },
	})
	capacity.DeclareCapacity(s.registry, "registrations_per_target", r.Usage)
	return r
}
