package server

import (
	"github.com/chancery-project/chancery/internal/limits/capacity"
	"github.com/chancery-project/chancery/internal/server/admin/access"
	"github.com/chancery-project/chancery/internal/server/distribution"
	"github.com/chancery-project/chancery/internal/server/machines/registrations"
)

func (s *core) openRegistrations(names registrations.Names, d *distribution.Distributor) *registrations.Registry {
	r := registrations.New(registrations.Config{
		Rows: s.rows, Domain: s.authority.Domain(), Profile: s.settings.profile, Log: s.log,
		ActorOf: access.ActorOf, Note: s.notes.Note,
		Names: names, Issuer: s.authority.Issuer, JWTTTL: s.settings.jwt.TokenTTL(), CheckFormat: s.board.CheckFormat,
		Revoked: func(id string) bool { return d.Revoked().Identity(id) },
	})
	capacity.Declare(s.registry, "registrations_per_target", r.Usage)
	return r
}
