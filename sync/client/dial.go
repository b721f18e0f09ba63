package client

import (
	"cmp"
	"context"
	"crypto/tls"
	"crypto/x509"
	"errors"
	"fmt"
	"net"
	"slices"
	"sync/atomic"
	"time"

	"google.golang.org/grpc"
	"google.golang.org/grpc/credentials"
	"google.golang.org/grpc/keepalive"
	"google.golang.org/grpc/metadata"

	"github.com/chancery-project/chancery/api/chanceryv1"
	"github.com/chancery-project/chancery/internal/network"
	"github.com/chancery-project/chancery/trust"
	"github.com/chancery-project/chancery/trust/endorsement"
	"github.com/chancery-project/chancery/trust/pki"
)

const (
	// fetchTime is the timeout of GetBundle, and fetchInterval the minimum time between two calls.
	fetchTime     = 5 * time.Second
	fetchInterval = 5 * time.Second
)

// dial prepares a connection to a server, with own as the client certificate. The handshake happens later, and gRPC
// hides its error. So if the server is not trusted for a reason that a newer bundle may remove, or is not endorsed, the
// handshake stores that reason in untrusted.
func (c *Client) dial(a Address, own *trust.Identity, untrusted *atomic.Pointer[Untrusted]) (*grpc.ClientConn, error) {
	bundle, err := c.serverBundle()
	if err != nil {
		return nil, err
	}
	config := trust.ClientTLS(trust.SystemID(c.config.Domain, "server"), bundle.Of, func() *trust.Identity {
		return own
	})
	config.NextProtos = endorsement.RequestProtocols("h2")
	if c.config.PinnedTrust.Pinned() {
		config.NextProtos = append(config.NextProtos, chanceryv1.ALPNFollowsBundle)
	}
	config.VerifyConnection = func(cs tls.ConnectionState) error {
		pinnedState := c.config.PinnedTrust
		endorsementErr := pinnedState.VerifyEndorsement(cs)
		err := VerifyServer(cs.PeerCertificates, bundle)
		// With a configured pin, the endorsement's error comes first, because a wrong pin also explains an unknown
		// root.
		if err == nil || pinnedState.config.Pin != "" {
			err = cmp.Or(endorsementErr, err)
		}
		// The stored roots may come from a thief of the bundle key, so a chain that verifies against them proves
		// nothing.
		if err == nil && pinnedState.overruled() {
			err = errOverruled
		}
		_, notEndorsed := errors.AsType[*unendorsed](err)
		overruled := err != nil && pinnedState.overruled()
		if notEndorsed || overruled || MayBeTrusted(err, cs.PeerCertificates, bundle) {
			untrusted.Store(&Untrusted{Cause: err, File: c.config.RootsAt})
		}
		return pki.BlameClocks(err)
	}
	return c.open(a, config)
}

// open creates the gRPC connection to one address. It connects on first use.
func (c *Client) open(a Address, config *tls.Config) (*grpc.ClientConn, error) {
	dial := network.NewDialer().To(a.Name)
	conn, err := grpc.NewClient("passthrough:///"+a.Addr, grpc.WithAuthority(a.Name),
		grpc.WithContextDialer(func(ctx context.Context, addr string) (net.Conn, error) {
			ctx, cancel := context.WithTimeout(ctx, connectTime) // an address may drop all packets
			defer cancel()
			if c.config.Dial != nil && !ViaProxy(a.Name) {
				return c.config.Dial(ctx, addr)
			}
			return dial(ctx, addr)
		}),
		grpc.WithReadBufferSize(bufferSize), grpc.WithWriteBufferSize(bufferSize),
		grpc.WithStaticStreamWindowSize(window), grpc.WithStaticConnWindowSize(window),
		grpc.WithTransportCredentials(credentials.NewTLS(config)),
		// The stream is nearly always idle, so only keepalives detect a dead server.
		grpc.WithKeepaliveParams(keepalive.ClientParameters{Time: 30 * time.Second, Timeout: 10 * time.Second}))
	if err != nil {
		return nil, fmt.Errorf("connecting to server %s: %w", a, err)
	}
	return conn, nil
}

// serverBundle returns the roots that verify a server: the configured ones and those of the newest bundle. The file may
// lag behind a rotation, or be ahead of one that this agent missed. A root that was removed from the bundle is excluded
// even if the file still lists it: an attacker with its key could otherwise collect the agent's tokens.
func (c *Client) serverBundle() (*trust.Bundle, error) {
	roots, err := c.config.Roots()
	c.mu.Lock()
	last := c.last
	c.mu.Unlock()
	known := c.config.PinnedTrust.Bundle()
	if err != nil && last == nil && known == nil {
		return nil, err
	}
	roots = slices.DeleteFunc(slices.Clone(roots), c.config.PinnedTrust.HasLeft) // do not modify the source's slice
	var crls *trust.CRLs
	if last != nil && (known == nil || known.Epoch() == last.Epoch()) {
		crls = last.CRLs() // reject a server with a revoked certificate
	}
	// The pinned trust state sees every bundle first, so its roots are at least as new as those of last.
	if known != nil {
		last = known
	}
	if last == nil {
		return trust.NewBundle(c.config.Domain, 0, roots)
	}
	bundle, err := JoinRoots(c.config.Domain, last, roots)
	if err != nil {
		return nil, err
	}
	return bundle.WithCRLs(crls), nil
}

// recover fetches the bundle from a server that could not be verified, and reports whether another attempt may succeed.
// It sends neither a token nor a certificate.
//
// If a bundle key is pinned, it accepts a newer bundle signed by that key. That bundle may have the server's root, or
// may stop requiring endorsed servers. If no key is pinned, the server may be in another of the CA's trust domains; see
// introduce.
func (c *Client) recover(ctx context.Context, a Address, cause error) bool {
	pinned := c.config.PinnedTrust.Pinned()
	u, notEndorsed := errors.AsType[*unendorsed](cause)
	if notEndorsed && !u.byBundle {
		return false // the configured pin requires the endorsement, and no bundle can change that
	}
	if _, unknown := errors.AsType[x509.UnknownAuthorityError](cause); unknown && !pinned {
		// The server claims the configured trust domain, so no migration explains its unknown root.
		return false
	}
	c.mu.Lock()
	tooSoon := time.Since(c.fetched) < fetchInterval && !errors.Is(cause, errOverruled)
	if !tooSoon {
		c.fetched = time.Now()
	}
	c.mu.Unlock()
	if tooSoon {
		return false
	}
	if !pinned {
		err := c.introduce(ctx, a)
		if err != nil {
			c.config.Logger.Warn(
				"no bundle key is pinned yet, and the server is neither in the configured trust domain nor able to "+
					"prove a migration from it",
				"server", a.String(), "trust_domain", c.config.Domain.String(), "reason", err.Error())
		}
		return err == nil
	}
	newer := false
	signed, err := c.fetchBundle(ctx, a, nil) // verified by its signature
	if err == nil {
		newer, err = c.config.PinnedTrust.Offer(signed)
	}
	if err != nil && notEndorsed { // the caller reports the cause
		return false
	}
	if err != nil {
		c.config.Logger.Warn(
			"the server's certificate is under an unknown root, and the server sent no verifiable roots",
			"server", a.String(), "reason", err.Error())
		return false
	}
	if newer {
		c.config.Logger.Info("accepted roots signed by the pinned bundle key from a previously unverifiable server",
			"server", a.String(), "generation", c.config.PinnedTrust.Bundle().Generation())
	}
	return newer
}

// fetchBundle calls GetBundle without credentials.
func (c *Client) fetchBundle(
	ctx context.Context, a Address, verify func(tls.ConnectionState) error,
) (*chanceryv1.SignedBundle, error) {
	ctx, cancel := context.WithTimeout(metadata.NewOutgoingContext(ctx, metadata.MD{}), fetchTime)
	defer cancel()
	conn, err := c.open(a, &tls.Config{MinVersion: tls.VersionTLS13, InsecureSkipVerify: true,
		NextProtos: endorsement.RequestProtocols("h2"), VerifyConnection: verify})
	if err != nil {
		return nil, err
	}
	defer conn.Close()
	return chanceryv1.NewIssuanceClient(conn).GetBundle(ctx, &chanceryv1.GetBundleRequest{},
		grpc.MaxCallRecvMsgSize(trust.MaxSignedBundle+endorsement.MaxHistoryBytes+4<<10))
}

// introduce pins the bundle key of a server in another trust domain than the configured one. During a migration, a new
// agent may be configured with the old domain while servers use the new one, or the reverse. The server must verify
// against the configured roots, and its bundle must include both domains and verify that same server.
func (c *Client) introduce(ctx context.Context, a Address) error {
	roots, err := c.config.Roots()
	if err != nil {
		return err
	}
	var shown atomic.Pointer[tls.ConnectionState]
	signed, err := c.fetchBundle(ctx, a, func(cs tls.ConnectionState) error {
		err := VerifyAnyServer(cs.PeerCertificates, roots)
		if err == nil {
			err = c.config.PinnedTrust.VerifyEndorsement(cs)
		}
		if err == nil {
			shown.Store(&cs)
		}
		return err
	})
	if err != nil {
		return err
	}
	return c.config.PinnedTrust.Introduce(signed, func(b *trust.Bundle) error {
		return VerifyServer(shown.Load().PeerCertificates, b)
	})
}
