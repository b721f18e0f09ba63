package server

import (
	"github.com/chancery-project/chancery/admin/access"
	distribution "github.com/chancery-project/chancery/bundle/distribute"
	following "github.com/chancery-project/chancery/spire/follow"
)

func (s *core) openFollowing(d *distribution.Distributor) *following.Controller {
	c := following.New(following.Env{
		Authority: s.authority, Agents: d.Agents(), Log: s.log,
		ActorOf: access.ActorOf, Note: s.notes.Note, Logger: s.logger,
	})
	s.add(c)
	return c
}
