package client

import (
	"cmp"
	"context"
	"crypto/x509"
	"log/slog"
	"net"
	"sync/atomic"
	"time"

	"github.com/chancery-project/chancery/ca/closures"
	"github.com/chancery-project/chancery/trust"
)

// Config names the servers and the client's credentials.
type Config struct {
	Servers     []string                                  // host:port each; resolved for each call
	Domain      trust.Domain                              // the server's, until a bundle names another
	Roots       func() ([]*x509.Certificate, error)       // verify the server; called for each connection
	Token       func(ctx context.Context) (string, error) // called for each request; nil or "" = no token
	Cluster     string                                    // sent as clusterid; empty = not sent
	ID          trust.ID                                  // to request
	TTL         time.Duration                             // to request; 0 = the server's default
	Current     func() *trust.Identity                    // the client certificate; nil result = none
	Logger      *slog.Logger                              // nil = nothing is logged
	Metrics     *Metrics                                  // nil = nothing is counted
	PinnedTrust *PinnedTrust                              // pinned trust state; nil = memory only
	Federation  *Federation                               // federated bundles; nil = ignored
	Closures    *closures.Tracker                         // the connections to close; nil = ignored
	Naming      *NamingTable                              // secure naming; nil = no subscriptions
	Extensions  []Resource                                // further resources, applied after naming
	JWT         JWTBundles                                // JWT keys; nil = no subscription
	Agent       []byte                                    // 16-byte ID of the consumer table; nil = none
	RootsAt     string                                    // names the source of Roots in messages
	Resolver    *net.Resolver                             // resolves Servers; nil = net.DefaultResolver

	// KeyTypes are the types of key that the caller generates when a refusal names one; see Refused.KeyType. If it is
	// empty, the server certifies the caller's key or refuses it.
	KeyTypes []string

	// Dial connects to a server's IP address and port, unless a proxy is used. nil = TCP.
	Dial func(ctx context.Context, address string) (net.Conn, error)

	behind time.Duration // how long Sync stays with a stale server; 0 = behindTime
}

// Client requests certificates, and runs the Sync stream. It is safe for concurrent use.
type Client struct {
	Witness *Witness
	Batches *BatchQueue

	config      *Config
	bundles     *bundleCache
	credentials *credentialSource
	failover    *failover
	active      *ActiveConnection
	jwt         *jwtCalls
	journaling  *atomic.Bool // the latest report asks a server to journal SVIDs
}

// New returns a client.
func New(c Config) *Client {
	c.Logger = cmp.Or(c.Logger, slog.New(slog.DiscardHandler))
	if c.Metrics == nil {
		c.Metrics = NewMetrics(nil)
	}
	if c.PinnedTrust == nil {
		c.PinnedTrust = OpenPinnedTrust(PinnedTrustConfig{Domain: c.Domain, Logger: c.Logger})
	}
	witness := &Witness{logger: c.Logger, inconsistencies: c.Metrics.inconsistencies, era: c.PinnedTrust.currentEra()}
	bundles := &bundleCache{domain: c.Domain, roots: c.Roots, pinned: c.PinnedTrust, last: c.PinnedTrust.Bundle()}
	credentials := &credentialSource{config: &c, mark: witness.highestMark}
	dialer := &dialer{config: &c, bundles: bundles}
	client := &Client{
		Witness: witness, config: &c, bundles: bundles, credentials: credentials,
		failover: &failover{
			config: &c, credentials: credentials, dialer: dialer,
			servers: Servers{Names: c.Servers, Resolver: c.Resolver, known: addressBook{logger: c.Logger}},
		},
		active: new(ActiveConnection), jwt: &jwtCalls{credentials: credentials, dialer: dialer},
		journaling: new(atomic.Bool),
	}
	client.Batches = &BatchQueue{send: client.sendBatch}
	return client
}
