package client

import (
	"cmp"
	"context"
	"crypto/x509"
	"errors"
	"fmt"

	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"
	"google.golang.org/protobuf/types/known/durationpb"

	"github.com/chancery-project/chancery/api/chanceryv1"
)

// Parent is a downstream server's client of its parent, another Chancery server that signs its issuers. The parent's
// config must list the token's identity. Config.TTL is the requested lifetime; Config.ID and Current are not used.
type Parent struct{ client *Client }

// NewParent returns a parent.
func NewParent(c Config) *Parent {
	c.Current = nil // the parent requires a token
	if source := c.Token; source != nil {
		c.Token = func(ctx context.Context) (string, error) {
			token, err := source(ctx)
			return token, cmp.Or(err, expiryError(token)) // a parent never accepts an expired one
		}
	}
	return &Parent{New(c)}
}

// PinnedTrust returns the pinned trust state.
func (p *Parent) PinnedTrust() *PinnedTrust { return p.client.config.PinnedTrust }

// Sign submits a PKCS #10 request in DER. It returns the unverified chain, the new issuer's certificate first.
func (p *Parent) Sign(ctx context.Context, csr []byte) ([]*x509.Certificate, error) {
	return p.SignUnder(ctx, csr, "")
}

// Call runs a stream on one of the parent's servers. It fails over only until a server has answered.
func (p *Parent) Call(ctx context.Context, do func(context.Context, *grpc.ClientConn) (answered bool, _ error)) error {
	return p.client.failover.ask(ctx, func(ctx context.Context, conn *grpc.ClientConn, _ attempt) error {
		answered, err := do(ctx, conn)
		// ctx is still live, so do canceled the stream itself, having waited in vain for a first answer.
		if code := status.Code(err); code == codes.Canceled && !answered && ctx.Err() == nil {
			return errSilent
		} else if r, is := errors.AsType[*Refused](refusedBy(err)); is {
			err = r
		}
		if answered && err != nil {
			return &streamClosed{err}
		}
		return err
	})
}

// SignUnder is Sign for a downstream server that follows its parent's roots. root is the ID of the root that the new
// issuer must chain to, or "" to leave the choice to the parent.
func (p *Parent) SignUnder(ctx context.Context, csr []byte, root string) ([]*x509.Certificate, error) {
	c := p.client
	if c.config.Token == nil {
		return nil, errors.New("no token to authenticate with")
	}
	req := &chanceryv1.SignIssuerRequest{Csr: csr, Root: root}
	if c.config.TTL > 0 {
		req.Lifetime = durationpb.New(c.config.TTL)
	}
	var resp *chanceryv1.SignIssuerResponse
	err := c.failover.ask(ctx, func(ctx context.Context, conn *grpc.ClientConn, t attempt) (err error) {
		ctx, cancel := t.answer(ctx)
		defer cancel()
		if resp, err = chanceryv1.NewIssuersClient(conn).SignIssuer(ctx, req); err != nil {
			return refusedBy(err)
		}
		return nil
	})
	if err != nil {
		return nil, err
	}
	chain, err := ParseCertificates(resp.GetChain())
	if err != nil {
		return nil, fmt.Errorf("reading issuer's chain: %w", err)
	}
	return chain, nil
}
