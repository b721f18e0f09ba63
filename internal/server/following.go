package server

import (
	"github.com/chancery-project/chancery/internal/adminapi/access"
	"github.com/chancery-project/chancery/internal/spire/following"
	"github.com/chancery-project/chancery/internal/trust/distribution"
)

func (s *core) openFollowing(d *distribution.Distributor) *following.Controller {
	c := following.New(following.Env{
		Authority: s.authority, Agents: d.Agents(), Log: s.log,
		ActorOf: access.ActorOf, Note: s.notes.Note, Logger: s.logger,
	})
	s.add(c)
	return c
}
