package client

import (
	"cmp"
	"context"
	"crypto/tls"
	"crypto/x509"
	"errors"
	"fmt"
	"net"
	"sync"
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

// bufferSize is for reads and writes. Connections carry little data, so gRPC's 64 kB would be wasted.
const bufferSize = 4 << 10

// window is the static flow-control window. gRPC's dynamic window sends a ping with nearly every message, which doubles
// the work of a server with thousands of agents.
const window = 256 << 10

// dialer opens connections to servers, and verifies each server. It is safe for concurrent use.
type dialer struct {
	config  *Config
	bundles *bundleCache

	mu      sync.Mutex // guards fetched
	fetched time.Time  // when a bundle was last fetched from an unverified server
}

// dial prepares a connection to a server, with svid as the client certificate. The handshake happens later, and gRPC
// hides its error. So if the server is not trusted for a reason that a newer bundle may remove, or is not endorsed, the
// handshake stores that reason in untrusted.
func (d *dialer) dial(a Address, svid *trust.Identity, untrusted *atomic.Pointer[Untrusted]) (*grpc.ClientConn, error) {
	bundle, err := d.bundles.serverBundle()
	if err != nil {
		return nil, err
	}
	config := trust.ClientTLS(trust.SystemID(d.config.Domain, "server"), bundle.Of, func() *trust.Identity {
		return svid
	})
	config.NextProtos = endorsement.RequestProtocols("h2")
	if d.config.PinnedTrust.Pinned() {
		config.NextProtos = append(config.NextProtos, chanceryv1.ALPNFollowsBundle)
	}
	config.VerifyConnection = func(cs tls.ConnectionState) error {
		pinnedState := d.config.PinnedTrust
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
			untrusted.Store(&Untrusted{Cause: err, File: d.config.RootsAt})
		}
		return pki.BlameClocks(err)
	}
	return d.open(a, config)
}

// open creates the gRPC connection to one address. It connects on first use.
func (d *dialer) open(a Address, config *tls.Config) (*grpc.ClientConn, error) {
	dial := network.NewDialer().To(a.Name)
	conn, err := grpc.NewClient("passthrough:///"+a.Addr, grpc.WithAuthority(a.Name),
		grpc.WithContextDialer(func(ctx context.Context, addr string) (net.Conn, error) {
			ctx, cancel := context.WithTimeout(ctx, connectTime) // an address may drop all packets
			defer cancel()
			if d.config.Dial != nil && !ViaProxy(a.Name) {
				return d.config.Dial(ctx, addr)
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

// recover fetches the bundle from a server that could not be verified, and reports whether another attempt may succeed.
// It sends neither a token nor a certificate.
//
// If a bundle key is pinned, it accepts a newer bundle signed by that key. That bundle may have the server's root, or
// may stop requiring endorsed servers. If no key is pinned, the server may be in another of the CA's trust domains; see
// introduce.
func (d *dialer) recover(ctx context.Context, a Address, cause error) bool {
	pinned := d.config.PinnedTrust.Pinned()
	u, notEndorsed := errors.AsType[*unendorsed](cause)
	if notEndorsed && !u.byBundle {
		return false // the configured pin requires the endorsement, and no bundle can change that
	}
	if _, unknown := errors.AsType[x509.UnknownAuthorityError](cause); unknown && !pinned {
		// The server claims the configured trust domain, so no migration explains its unknown root.
		return false
	}
	d.mu.Lock()
	tooSoon := time.Since(d.fetched) < fetchInterval && !errors.Is(cause, errOverruled)
	if !tooSoon {
		d.fetched = time.Now()
	}
	d.mu.Unlock()
	if tooSoon {
		return false
	}
	if !pinned {
		err := d.introduce(ctx, a)
		if err != nil {
			d.config.Logger.Warn(
				"no bundle key is pinned yet, and the server is neither in the configured trust domain nor able to "+
					"prove a migration from it",
				"server", a.String(), "trust_domain", d.config.Domain.String(), "reason", err.Error())
		}
		return err == nil
	}
	newer := false
	signed, err := d.fetchBundle(ctx, a, nil) // verified by its signature
	if err == nil {
		newer, err = d.config.PinnedTrust.Offer(signed)
	}
	if err != nil && notEndorsed { // the caller reports the cause
		return false
	}
	if err != nil {
		d.config.Logger.Warn(
			"the server's certificate is under an unknown root, and the server sent no verifiable roots",
			"server", a.String(), "reason", err.Error())
		return false
	}
	if newer {
		d.config.Logger.Info("accepted roots signed by the pinned bundle key from a previously unverifiable server",
			"server", a.String(), "generation", d.config.PinnedTrust.Bundle().Generation())
	}
	return newer
}

// fetchBundle calls GetBundle without credentials.
func (d *dialer) fetchBundle(
	ctx context.Context, a Address, verify func(tls.ConnectionState) error,
) (*chanceryv1.SignedBundle, error) {
	ctx, cancel := context.WithTimeout(metadata.NewOutgoingContext(ctx, metadata.MD{}), fetchTime)
	defer cancel()
	conn, err := d.open(a, &tls.Config{MinVersion: tls.VersionTLS13, InsecureSkipVerify: true,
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
func (d *dialer) introduce(ctx context.Context, a Address) error {
	roots, err := d.config.Roots()
	if err != nil {
		return err
	}
	var shown atomic.Pointer[tls.ConnectionState]
	signed, err := d.fetchBundle(ctx, a, func(cs tls.ConnectionState) error {
		err := VerifyAnyServer(cs.PeerCertificates, roots)
		if err == nil {
			err = d.config.PinnedTrust.VerifyEndorsement(cs)
		}
		if err == nil {
			shown.Store(&cs)
		}
		return err
	})
	if err != nil {
		return err
	}
	return d.config.PinnedTrust.Introduce(signed, func(b *trust.Bundle) error {
		return VerifyServer(shown.Load().PeerCertificates, b)
	})
}
