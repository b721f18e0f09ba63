package distribute

import (
	"log/slog"
	"path/filepath"
	"time"

	"github.com/prometheus/client_golang/prometheus"

	"github.com/chancery-project/chancery/admin/access"
	"github.com/chancery-project/chancery/bundle/siblings"
	"github.com/chancery-project/chancery/ca"
	"github.com/chancery-project/chancery/ca/audit"
	"github.com/chancery-project/chancery/ca/authority"
	"github.com/chancery-project/chancery/ca/document"
	"github.com/chancery-project/chancery/ca/issuelog"
	"github.com/chancery-project/chancery/ca/keys"
	"github.com/chancery-project/chancery/ca/statusrecord"
	"github.com/chancery-project/chancery/rotate/evidence"
	"github.com/chancery-project/chancery/sync/hub"
	"github.com/chancery-project/chancery/trust"
)

// Config configures a Distributor.
type Config struct {
	Domain         trust.Domain
	Authority      *authority.Manager
	Sealer         *keys.Sealer        // opens the bundle key
	Keys           keys.Store          // or holds it; nil without one
	Issuance       *issuelog.Log       // nil without one
	StatusRecords  *statusrecord.Store // replica status records
	Log            *audit.Log
	ReissueRate    int       // most SVIDs per second; 0 for the default
	Nodes          []string  // the Kubernetes nodes on which this replica has run
	KeyStores      KeyStores // may be nil
	AwaitDelivered bool      // passed on to evidence.Config
	ConsumersFile  string    // keeps the consumers across restarts, with a journal beside it; optional
	Clusters       []string  // configured cluster names
	Own            OwnCertificate
	Profile        *ca.Profile   // workload profile; nil for the default lifetimes
	RenewalAge     time.Duration // see revocation.Config
	ActorOf        access.ActorFunc
	// Naming returns the identities that may serve a service, for the agents of a cluster; nil disables it.
	Naming func(cluster, service string) ([]string, trust.NamingStanding)
	// Extensions supply further resources for agents.
	Extensions []hub.Extension
	// Siblings are the other CAs under the same roots. Their last good CRLs are kept in SiblingsDir.
	Siblings    []siblings.Config
	SiblingsDir string
	Logger      *slog.Logger
	Metrics     prometheus.Registerer
}

// KeyStores limit how fast the issuer signs.
type KeyStores interface {
	SignRate() float64 // in signatures per second
}

// OwnCertificate is that of the server.
type OwnCertificate interface {
	evidence.OwnCertificate
	Serial() string // in hex; empty if there is none
}

// state returns this CA's part of the current document.
func (c *Config) state() *document.DomainState { return c.Authority.Document().Of(c.Domain) }

// serverPin returns the CA pin.
func (c *Config) serverPin() string { return c.Authority.Document().ServerPin(c.Domain) }

// forLedger returns the config of the ledger.
func (c *Config) forLedger() evidence.Config {
	out := evidence.Config{
		StatusRecords: c.StatusRecords, Lifetime: ca.DefaultTTL, MaxLifetime: ca.DefaultMaxTTL,
		Logger: c.Logger, Own: c.Own,
		Served: !c.Authority.First(), Lineage: c.Authority.Domain(), File: c.ConsumersFile,
		Sealer: c.Sealer, AwaitDelivered: c.AwaitDelivered, Clock: c.Authority.Clock(),
		HasClusters: len(c.Clusters) > 0,
	}
	if r := c.Authority.Document().Of(out.Lineage).Recovered; r != nil {
		out.Recovered = r.Time
	}
	if out.File != "" {
		out.Journal = filepath.Join(filepath.Dir(out.File), "consumers.journal")
	}
	if p := c.Profile; p != nil {
		out.Lifetime = p.DefaultTTL()
		out.MaxLifetime = p.MaxTTL()
	}
	return out
}
