// Package spireapi calls the local admin socket of a SPIRE server.
package spireapi

import (
	"context"
	"crypto/x509"
	"fmt"
	"net"
	"slices"
	"strings"
	"time"

	"github.com/go-jose/go-jose/v4"
	agentv1 "github.com/spiffe/spire-api-sdk/proto/spire/api/server/agent/v1"
	bundlev1 "github.com/spiffe/spire-api-sdk/proto/spire/api/server/bundle/v1"
	entryv1 "github.com/spiffe/spire-api-sdk/proto/spire/api/server/entry/v1"
	"github.com/spiffe/spire-api-sdk/proto/spire/api/types"
	"google.golang.org/grpc"
	"google.golang.org/grpc/credentials/insecure"

	"github.com/chancery-project/chancery/internal/collect"
	"github.com/chancery-project/chancery/trust"
	"github.com/chancery-project/chancery/trust/spiffebundle"
)

const pageSize = 500

// Client is a connection to a SPIRE server of one trust domain.
type Client struct {
	conn   *grpc.ClientConn
	socket string
	domain trust.Domain
}

// Open returns a client for the socket at a path. Its calls fail if the server has another trust domain.
func Open(socket string, td trust.Domain) (*Client, error) {
	socket = strings.TrimPrefix(socket, "unix://")
	conn, err := grpc.NewClient("passthrough:///localhost", grpc.WithTransportCredentials(insecure.NewCredentials()),
		grpc.WithContextDialer(func(ctx context.Context, _ string) (net.Conn, error) {
			return new(net.Dialer).DialContext(ctx, "unix", socket)
		}))
	return &Client{conn, socket, td}, err
}

// Close closes the connection.
func (c *Client) Close() error { return c.conn.Close() }

func (c *Client) failed(what string, err error) error {
	return fmt.Errorf("%s at SPIRE's socket %s: %w", what, c.socket, err)
}

// bundle returns SPIRE's bundle, and fails if that is of another trust domain.
func (c *Client) bundle(ctx context.Context) (*types.Bundle, error) {
	b, err := bundlev1.NewBundleClient(c.conn).GetBundle(ctx, new(bundlev1.GetBundleRequest))
	if err != nil {
		return nil, c.failed("reading the bundle", err)
	}
	if b.GetTrustDomain() != c.domain.String() {
		return nil, fmt.Errorf("the SPIRE server at %s has trust domain %.255q, not %s; federate with it instead",
			c.socket, b.GetTrustDomain(), c.domain)
	}
	return b, nil
}

// Share appends the roots and JWT keys that SPIRE's bundle lacks, and returns that bundle. SPIRE prunes a JWT key after
// its expiry, which is set to keyTTL from now and extended once half of that is left.
func (c *Client) Share(
	ctx context.Context, ours *spiffebundle.Bundle, keyTTL time.Duration, now time.Time,
) (*spiffebundle.Bundle, error) {
	b, err := c.bundle(ctx)
	if err != nil {
		return nil, err
	}
	q := new(bundlev1.AppendBundleRequest)
	for _, root := range ours.Roots {
		same := func(a *types.X509Certificate) bool { return string(a.GetAsn1()) == string(root.Raw) }
		if !slices.ContainsFunc(b.GetX509Authorities(), same) {
			q.X509Authorities = append(q.X509Authorities, &types.X509Certificate{Asn1: root.Raw})
		}
	}
	for _, k := range ours.Keys {
		lasts := func(a *types.JWTKey) bool {
			return a.GetKeyId() == k.ID && a.GetExpiresAt() > now.Add(keyTTL/2).Unix()
		}
		if k.Use != spiffebundle.UseJWT || slices.ContainsFunc(b.GetJwtAuthorities(), lasts) {
			continue
		}
		var jwk jose.JSONWebKey
		if err := jwk.UnmarshalJSON(k.JWK); err != nil {
			return nil, fmt.Errorf("JWT key %s: %w", k.ID, err)
		}
		public, err := x509.MarshalPKIXPublicKey(jwk.Key)
		if err != nil {
			return nil, fmt.Errorf("JWT key %s: %w", k.ID, err)
		}
		q.JwtAuthorities = append(q.JwtAuthorities,
			&types.JWTKey{PublicKey: public, KeyId: k.ID, ExpiresAt: now.Add(keyTTL).Unix()})
	}
	if len(q.X509Authorities)+len(q.JwtAuthorities) > 0 {
		if b, err = bundlev1.NewBundleClient(c.conn).AppendBundle(ctx, q); err != nil {
			return nil, c.failed("appending to the bundle", err)
		}
	}
	return c.convert(b)
}

// convert returns SPIRE's bundle in Chancery's form.
func (c *Client) convert(b *types.Bundle) (*spiffebundle.Bundle, error) {
	out := &spiffebundle.Bundle{Domain: c.domain, Sequence: b.GetSequenceNumber(), HasSequence: true}
	for _, a := range b.GetX509Authorities() {
		root, err := x509.ParseCertificate(a.GetAsn1())
		if err != nil {
			return nil, c.failed("parsing a root", err)
		}
		out.Roots = append(out.Roots, root)
	}
	for _, a := range b.GetJwtAuthorities() {
		if slices.ContainsFunc(out.Keys, func(k spiffebundle.Key) bool { return k.ID == a.GetKeyId() }) {
			continue // the same key again, which Share appended to extend its expiry
		}
		public, err := x509.ParsePKIXPublicKey(a.GetPublicKey())
		if err != nil {
			return nil, c.failed("parsing a JWT key", err)
		}
		jwk, err := jose.JSONWebKey{Key: public, KeyID: a.GetKeyId(), Use: spiffebundle.UseJWT}.MarshalJSON()
		if err != nil {
			return nil, c.failed("encoding a JWT key", err)
		}
		out.Keys = append(out.Keys, spiffebundle.Key{Use: spiffebundle.UseJWT, ID: a.GetKeyId(), JWK: jwk})
	}
	return out, nil
}

// Usage is what a SPIRE server can still issue.
type Usage struct {
	// Agents are attested, not banned, and have an SVID that has not expired.
	Agents []Agent `json:"agents"`
	// Identities are the sorted SPIFFE IDs of the entries that those agents may serve.
	Identities []string `json:"identities"`
}

// Agent is an agent of SPIRE's.
type Agent struct {
	ID      string    `json:"id"`
	Expires time.Time `json:"expires"`
}

// Usage lists the live agents and their entries.
func (c *Client) Usage(ctx context.Context, now time.Time) (*Usage, error) {
	if _, err := c.bundle(ctx); err != nil {
		return nil, err
	}
	u := &Usage{Agents: []Agent{}, Identities: []string{}}
	live := map[string]bool{}
	for q := (&agentv1.ListAgentsRequest{PageSize: pageSize}); ; {
		page, err := agentv1.NewAgentClient(c.conn).ListAgents(ctx, q)
		if err != nil {
			return nil, c.failed("listing agents", err)
		}
		for _, a := range page.GetAgents() {
			if expires := time.Unix(a.GetX509SvidExpiresAt(), 0).UTC(); !a.GetBanned() && expires.After(now) {
				u.Agents = append(u.Agents, Agent{idOf(a.GetId()), expires})
				live[a.GetId().GetPath()] = true
			}
		}
		q.PageToken = page.GetNextPageToken()
		if q.PageToken == "" {
			break
		}
	}
	for q := (&entryv1.ListEntriesRequest{PageSize: pageSize}); len(live) > 0; {
		page, err := entryv1.NewEntryClient(c.conn).ListEntries(ctx, q)
		if err != nil {
			return nil, c.failed("listing entries", err)
		}
		for _, e := range page.GetEntries() {
			// A parent outside /spire/ is an alias, which any agent may have.
			if parent := e.GetParentId().GetPath(); live[parent] || !strings.HasPrefix(parent, "/spire/") {
				u.Identities = append(u.Identities, idOf(e.GetSpiffeId()))
			}
		}
		q.PageToken = page.GetNextPageToken()
		if q.PageToken == "" {
			break
		}
	}
	u.Identities = collect.Distinct(u.Identities)
	return u, nil
}

func idOf(id *types.SPIFFEID) string { return "spiffe://" + id.GetTrustDomain() + id.GetPath() }
