package server

import (
	"github.com/chancery-project/chancery/internal/server/admin/access"
	"github.com/chancery-project/chancery/internal/server/jwtkeys"
)

// openJWT follows openDistribution.
func (s *Server) openJWT() {
	s.jwt = s.settings.jwt.Open(jwtkeys.Env{
		Authority: s.authority, Agents: s.distributor.Agents(), Replicas: s.board, Sealer: s.sealer,
		BundleSigner: s.distributor.BundleSigner, Readers: s.settings.federation.Readers(),
		Log: s.log, ActorOf: access.ActorOf, Note: s.notes.Note, Logger: s.logger, Metrics: s.registry,
	})
}
