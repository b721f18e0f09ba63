package evidence

import (
	"crypto/x509"
	"log/slog"
	"strings"
	"time"

	"github.com/chancery-project/chancery/ca/document"
	"github.com/chancery-project/chancery/ca/keys"
	"github.com/chancery-project/chancery/ca/statusrecord"
	"github.com/chancery-project/chancery/trust"
)

// OwnCertificate provides the server's own certificate.
type OwnCertificate interface {
	Leaf() *x509.Certificate // nil if there is none
}

// Config configures a Ledger.
type Config struct {
	// Clock returns the earliest time that it can be if the clock is ahead. Optional.
	Clock         interface{ Earliest(now time.Time) time.Time }
	StatusRecords *statusrecord.Store // publishes the evidence; may be nil
	// Lifetime is the default certificate lifetime, and MaxLifetime the maximum.
	Lifetime, MaxLifetime time.Duration
	// Served is set if an earlier process of this replica may have signed certificates without leaving a status record.
	Served bool
	// Recovered is when the CA was last recovered from a theft, which discards all status records; zero if never.
	Recovered time.Time
	// Lineage names the CA's trust domain lineage. An identity is the same consumer in each of its domains. It is zero for
	// a single domain.
	Lineage trust.Domain
	Own     OwnCertificate // optional
	// AwaitDelivered makes a planned root rotation wait for the consumers that were sent the new root, but have not
	// shown that they use it.
	AwaitDelivered bool
	// HasClusters is set if pods can call the server, so that a consumer of which it has no record may be a proxy.
	HasClusters bool
	// File keeps the consumers across a clean restart, sealed by Sealer. Optional.
	File string
	// Journal keeps them across a crash or a power cut, authenticated by Sealer. Optional.
	Journal string
	Sealer  *keys.Sealer
	Logger  *slog.Logger // nil for none
}

// canonicalID maps an identity to the lineage's trust domain, so that all replicas give a consumer the same ID
// throughout a migration.
func (c *Config) canonicalID(identity string) string {
	of := c.Lineage
	if path := document.IdentityPath(identity); !of.IsZero() && path != identity &&
		strings.TrimPrefix(identity[:len(identity)-len(path)], "spiffe://") != of.String() {
		return of.URI() + path
	}
	return identity
}

// earliest returns the earliest that the true time can be.
func (c *Config) earliest(now time.Time) time.Time {
	if c.Clock == nil {
		return now
	}
	return c.Clock.Earliest(now)
}

// minLeeway and maxLeeway bound leeway. The maximum is two heartbeat intervals, so that one failed heartbeat does not
// delay issuance.
const minLeeway, maxLeeway = 20 * time.Second, 2 * statusrecord.HeartbeatInterval

// leeway is how far beyond a new certificate's expiry the announced maximum NotAfter lies. After a crash a rotation
// waits that much longer, so it is small for short lifetimes, at the cost of more status writes.
func (c *Config) leeway() time.Duration { return min(maxLeeway, max(minLeeway, c.MaxLifetime)) }
