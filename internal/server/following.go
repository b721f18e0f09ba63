package server

import (
	"github.com/chancery-project/chancery/internal/server/admin/access"
	"github.com/chancery-project/chancery/internal/server/following"
)

// openFollowing follows openNaming, which creates s.notes.
func (s *Server) openFollowing() {
	s.following = following.New(following.Env{
		Authority: s.authority, Agents: s.distributor.Agents(), CheckFormat: s.board.CheckFormat, Log: s.log,
		ActorOf: access.ActorOf, Note: s.notes.Note, Logger: s.logger,
	})
}
