package server

import (
	"google.golang.org/grpc"

	"github.com/chancery-project/chancery/api/adminv1"
	"github.com/chancery-project/chancery/machine"
	"github.com/chancery-project/chancery/server/adminapi"
	"github.com/chancery-project/chancery/server/adminapi/remote"
)

// service assembles the admin API from the server's components. More holds its further gRPC services.
func (s *Server) service() adminapi.Service {
	return s.withOperator(adminapi.Service{
		Distributor: s.distributor, Rotations: s.rotations, Federation: s.federation, Naming: s.naming, Policies: s.policies,
		Mesh:      s.mesh,
		Authority: s.authority, Log: s.log, Report: s.report, Replicas: s.replicas,
		Export: s.exporter().Export, Reseal: s.reseal,
		More: map[*grpc.ServiceDesc]any{
			&adminv1.Machines_ServiceDesc:      machine.Service{Registry: s.machines},
			&adminv1.Access_ServiceDesc:        s.access.service,
			&adminv1.BundleKeys_ServiceDesc:    s.bundleKeys.Admin(),
			&adminv1.JWTKeys_ServiceDesc:       s.jwt.Admin(),
			&adminv1.Registrations_ServiceDesc: s.registrations,
			&adminv1.Inspection_ServiceDesc:    s.inspection,
			&adminv1.SPIRE_ServiceDesc:         s.podIDs.Admin(s.following.Admin()),
			&adminv1.Downstream_ServiceDesc:    s.downstream.Admin(s.follower),
			&adminv1.Fleet_ServiceDesc:         s.agentHealth,
			&adminv1.Relay_ServiceDesc:         s.relay,
			&adminv1.Mint_ServiceDesc: &remote.Minter{
				Access: s.access.service, Registrations: s.registrations, Issuance: s.issuer, JWTKeys: s.jwt,
				DerivesNames: s.derivesNames, Privileged: s.unmintablePaths,
			},
		},
	})
}

// exporter returns the component that exports the state for a backup.
func (s *Server) exporter() adminapi.Exporter {
	return adminapi.Exporter{Authority: s.authority, Sealer: s.sealer, Logger: s.logger, Rows: s.rows}
}
