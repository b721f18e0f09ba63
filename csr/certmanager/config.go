package certmanager

import (
	"cmp"
	"fmt"
	"time"

	"github.com/chancery-project/chancery/csr/clusters"
	"github.com/chancery-project/chancery/csr/dnsnames"
	"github.com/chancery-project/chancery/internal/config"
	"github.com/chancery-project/chancery/internal/text"
)

const (
	// minDuration and maxDuration bound certManager.maxDuration. They are cert-manager's minimum and its default.
	minDuration = time.Hour
	maxDuration = 90 * 24 * time.Hour

	defaultQuota = 200
	maxQuota     = 10_000
)

// Config is the group certManager of the server's config.
type Config struct {
	// Enabled signs the Certificates whose `issuerRef` is the ClusterIssuer `chancery` in the group `chancery.dev`.
	// They stay pending until the state has format 15. Default true, so `certManager: {}` turns the issuer on.
	Enabled *bool `json:"enabled,omitempty"`
	// Cluster is the entry of `clusters` that has the Certificates. Default: the one with `inCluster`, or else the only
	// one with API server access.
	Cluster string `json:"cluster,omitempty"`
	// ClusterDomain is the DNS domain of that cluster's Services. Default: `dnsNames.clusterDomain`.
	ClusterDomain string `json:"clusterDomain,omitempty"`
	// MaxDuration is the longest lifetime of a certificate, from 1h to 2160h (90 days, the default). A Certificate that
	// asks for more gets this much.
	MaxDuration string `json:"maxDuration,omitempty"`
	// Quota is how many Certificates a namespace may have, up to 10000. Default 200. A Certificate that has been issued
	// is still renewed after the quota is lowered.
	Quota int `json:"quota,omitempty"`
	// Grants gives namespaces further names. Each has those under its own `NAMESPACE.svc` without a grant.
	Grants []dnsnames.Grant `json:"grants,omitempty"`
}

// Settings is a validated Config. It is nil unless the issuer is enabled.
type Settings struct {
	Cluster     clusters.Config
	MaxDuration time.Duration

	clusterDomain string // empty for the default
	quota         int
	grants        dnsnames.Grants
}

// Parse validates the group, which may be nil.
func Parse(c *Config, all *clusters.Clusters) (*Settings, error) {
	if c == nil {
		return nil, nil
	}
	s := &Settings{quota: cmp.Or(c.Quota, defaultQuota)}
	asked, err := config.Duration("certManager.maxDuration", c.MaxDuration)
	if err != nil {
		return nil, err
	}
	s.MaxDuration = cmp.Or(asked, maxDuration)
	if s.MaxDuration < minDuration || s.MaxDuration > maxDuration {
		return nil, fmt.Errorf("certManager.maxDuration: %s must be between %s and %s",
			text.FlagValue(s.MaxDuration), text.FlagValue(minDuration), text.FlagValue(maxDuration))
	}
	if s.quota < 1 || s.quota > maxQuota {
		return nil, fmt.Errorf("certManager.quota: %d must be between 1 and %d", s.quota, maxQuota)
	}
	if c.ClusterDomain != "" {
		s.clusterDomain, err = dnsnames.ParseClusterDomain("certManager.clusterDomain", c.ClusterDomain)
		if err != nil {
			return nil, err
		}
	}
	s.grants, err = dnsnames.ParseGrants("certManager.grants", c.Grants)
	if err != nil || (c.Enabled != nil && !*c.Enabled) {
		return nil, err
	}
	s.Cluster, err = all.WithServer("certManager.cluster", cmp.Or(c.Cluster, all.Own()))
	if err != nil {
		return nil, err
	}
	return s, nil
}
