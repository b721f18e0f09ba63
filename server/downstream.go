package server

import (
	"fmt"
	"slices"

	"github.com/chancery-project/chancery/csr"
	"github.com/chancery-project/chancery/internal/config"
	"github.com/chancery-project/chancery/server/sources"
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

// CheckIssuers fails if `issuers` lists an identity outside the CA's trust domains. The current domain must be first in
// domains. Parsing cannot check that, because only the state has the names from before and after a migration.
func (c *Config) CheckIssuers(domains ...trust.Domain) error {
	_, err := parseDownstream(c.Issuers, domains[0], func(d trust.Domain) bool { return slices.Contains(domains, d) })
	return err
}

// parseDownstream returns the grants by their identities in td.
func parseDownstream(
	all []DownstreamConfig, td trust.Domain, isLocal func(trust.Domain) bool,
) (map[trust.ID]csr.DownstreamGrant, error) {
	grants := map[trust.ID]csr.DownstreamGrant{}
	for i, c := range all {
		field := fmt.Sprintf("issuers[%d]", i)
		id, err := trust.ParseID(c.Identity)
		if err != nil {
			return nil, fmt.Errorf("%s.identity: %w", field, err)
		}
		if _, _, ok := id.Workload(); !ok || id.Reserved() || !isLocal(id.Domain()) {
			return nil, fmt.Errorf("%s.identity: %s is not the identity of a pod in this trust domain, such as %s",
				field, id, td.URI()+"/ns/chancery/sa/east")
		}
		id = id.WithDomain(td)
		if _, twice := grants[id]; twice {
			return nil, fmt.Errorf("%s.identity: %s is listed twice", field, id)
		}
		d, err := config.Duration(field+".maxLifetime", c.MaxLifetime)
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
