package inspect

import (
	"cmp"
	"context"
	"crypto/tls"
	"fmt"
	"net"
	"net/url"
	"strings"
	"time"

	"github.com/chancery-project/chancery/internal/network"
	"github.com/chancery-project/chancery/trust"
)

// dialTimeout bounds the connection and the handshake.
const dialTimeout = 10 * time.Second

// endpointOf returns the HOST:PORT that an argument names, or "".
func endpointOf(arg string) string {
	if !strings.Contains(arg, "://") {
		arg = "tls://" + arg
	}
	switch u, err := url.Parse(arg); {
	case err != nil:
	case u.Scheme == "https":
		return net.JoinHostPort(u.Hostname(), cmp.Or(u.Port(), "443"))
	case u.Scheme == "tls" && u.Port() != "":
		return u.Host
	}
	return ""
}

// fetchChain returns the certificates of an endpoint as PEM, even if it then asks for a client's. It sends no data.
func fetchChain(ctx context.Context, address string) (chain []byte, _ error) {
	ctx, cancel := context.WithTimeout(ctx, dialTimeout)
	defer cancel()
	raw, err := network.NewDialer().Dial(ctx, "tcp", address)
	if err != nil {
		return nil, err
	}
	name, _, _ := net.SplitHostPort(address)
	conn := tls.Client(raw, &tls.Config{
		ServerName: name, InsecureSkipVerify: true,
		VerifyConnection: func(cs tls.ConnectionState) error {
			chain = trust.EncodeCertificates(cs.PeerCertificates...)
			return nil
		},
	})
	defer conn.Close()
	if err := conn.HandshakeContext(ctx); chain == nil {
		return nil, fmt.Errorf("no TLS handshake with %s: %w", address, err)
	}
	return chain, nil
}
