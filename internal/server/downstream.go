package server

import (
	"fmt"

	"google.golang.org/grpc"

	"github.com/chancery-project/chancery/ca/authority"
	"github.com/chancery-project/chancery/csr"
	"github.com/chancery-project/chancery/internal/fleet"
	"github.com/chancery-project/chancery/internal/process"
	"github.com/chancery-project/chancery/internal/trust/sources"
	"github.com/chancery-project/chancery/trust"
)

// maxPathLen is the highest path length of a downstream server's issuer.
const maxPathLen = 8

// DownstreamConfig allows one downstream server to obtain an issuer.
type DownstreamConfig struct {
	// Identity is the SPIFFE ID of the server's pod. Required.
	Identity string `json:"identity"`
	// MaxLifetime is the longest lifetime of its issuer. Required.
	MaxLifetime string `json:"maxLifetime"`
	// PathLength is the number of CAs allowed below its issuer. Default 0.
	PathLength int `json:"pathLength,omitempty"`
}

// ParseDownstream checks the group `issuers`.
func ParseDownstream(all []DownstreamConfig, td trust.Domain) (map[trust.ID]csr.DownstreamGrant, error) {
	grants := map[trust.ID]csr.DownstreamGrant{}
	for i, c := range all {
		field := fmt.Sprintf("issuers[%d]", i)
		id, err := trust.ParseID(c.Identity)
		if err != nil {
			return nil, fmt.Errorf("%s.identity: %w", field, err)
		}
		if _, _, ok := id.Workload(); !ok || id.Reserved() || id.Domain() != td {
			return nil, fmt.Errorf("%s.identity: %s is not the identity of a pod in this trust domain, such as %s",
				field, id, td.URI()+"/ns/chancery/sa/east")
		}
		if _, twice := grants[id]; twice {
			return nil, fmt.Errorf("%s.identity: %s is listed twice", field, id)
		}
		d, err := process.Duration(field+".maxLifetime", c.MaxLifetime)
		if err == nil {
			err = sources.CheckLifetime(field+".maxLifetime", d)
		}
		if err != nil {
			return nil, err
		}
		if c.PathLength < 0 || c.PathLength > maxPathLen {
			return nil, fmt.Errorf("%s.pathLength: %d is not between 0 and %d", field, c.PathLength, maxPathLen)
		}
		grants[id] = csr.DownstreamGrant{MaxLifetime: d, PathLen: c.PathLength}
	}
	return grants, nil
}

// DownstreamServices returns the gRPC service that signs issuers for downstream servers, if the config lists any. It
// fails if this server cannot sign them, unless a rotation has caused that: each request then fails.
func DownstreamServices(
	service *csr.Service, td trust.Domain, a *authority.Manager, grants map[trust.ID]csr.DownstreamGrant,
) ([]*grpc.ServiceDesc, error) {
	return fleet.Services(service, td, a, grants, nil)
}
