package server

import (
	"github.com/chancery-project/chancery/admin/access"
	"github.com/chancery-project/chancery/bundle/distribute"
	"github.com/chancery-project/chancery/bundle/federation"
	"github.com/chancery-project/chancery/bundle/jwtkeys"
	"github.com/chancery-project/chancery/spire/follow"
)

// openFederation creates the controller that fetches federated bundles and serves this CA's own.
func openFederation(
	s *replicaState, d *distribute.Distributor, jwt *jwtkeys.Controller, followed *follow.Controller,
) (*federation.Controller, error) {
	c := s.settings
	f, err := federation.Open(federation.Config{
		Wrap: jwt.Discovery.Wrap, Followed: followed.Fetches, Endorse: d.Endorse,
		Settings: c.federation, Domain: s.domain, Aliases: c.aliases, Authority: s.authority, Log: s.log,
		Own:     s.certificate,
		ActorOf: access.ActorOf, RecordRead: s.reads.Record, Logger: s.logger, Metrics: s.registry,
	})
	if err != nil {
		return nil, err
	}
	d.Agents().OnUnknown(f.Unknown)
	return f, nil
}
