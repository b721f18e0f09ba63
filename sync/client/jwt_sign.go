package client

import (
	"context"
	"crypto/x509"
	"errors"

	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/metadata"
	"google.golang.org/grpc/status"

	"github.com/chancery-project/chancery/api/chanceryv1"
)

// SignJWT requests a JWT-SVID. Workloads wait for it, so it reuses the credentials of recent calls and the Sync
// stream's connection. If those fail, it proceeds like any other call.
func (c *Client) SignJWT(ctx context.Context, req *chanceryv1.SignJWTRequest) (*chanceryv1.SignJWTResponse, error) {
	var resp *chanceryv1.SignJWTResponse
	var last attempt
	do := func(ctx context.Context, conn *grpc.ClientConn, t attempt) (err error) {
		ctx, cancel := t.answer(ctx)
		defer cancel()
		last = t
		if resp, err = chanceryv1.NewJWTIssuanceClient(conn).SignJWT(ctx, req); err != nil {
			return jwtRefusal(err)
		}
		return nil
	}
	if s := c.jwtConnection(); s != nil {
		headers, err := c.jwt.recentHeaders(ctx)
		if err != nil {
			return nil, err
		}
		if final, err := c.failover.callOverStream(metadata.NewOutgoingContext(ctx, headers), s, do); final {
			return resp, err
		}
		// The call failed in a way that another connection or fresh credentials may mend, so forget both.
		c.jwt.forget(s)
	}
	if err := c.failover.ask(ctx, do); err != nil {
		return nil, err
	}
	c.jwt.keepSpare(last)
	return resp, nil
}

// jwtRefusal converts a status with a reason into a Refused, as refusedBy does. It also converts FailedPrecondition and
// InvalidArgument without a reason, because another connection would not change them.
func jwtRefusal(err error) error {
	converted := refusedBy(err)
	if _, ok := errors.AsType[*Refused](converted); ok {
		return converted
	}
	switch st := status.Convert(err); st.Code() {
	case codes.FailedPrecondition, codes.InvalidArgument:
		return &Refused{Code: st.Code(), Message: st.Message()}
	}
	return converted
}

// jwtConnection returns the spare connection or else the Sync stream's, if one is usable, and otherwise nil.
func (c *Client) jwtConnection() *Connection {
	for _, s := range []*Connection{c.jwt.spare.Load(), c.active.Current()} {
		if c.failover.usable(s) {
			return s
		}
	}
	return nil
}

// Revoked reports whether the newest CRLs list a certificate, even if they are withheld from proxies.
func (c *Client) Revoked(leaf *x509.Certificate) bool {
	last := c.bundles.newest()
	return last != nil && last.FileCRLs().Check(leaf) != nil
}
