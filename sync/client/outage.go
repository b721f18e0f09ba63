package client

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"time"

	"google.golang.org/grpc/metadata"
	"google.golang.org/protobuf/proto"

	"github.com/chancery-project/chancery/api/syncwire"
	"github.com/chancery-project/chancery/internal/text"
)

// A replica is synced unless it is behind another replica or cut off from the API server. Calls prefer synced replicas,
// but use any other rather than fail; see Client.askAll.

// Reasons with which a server refuses a call. They match those of package csr.
const (
	reasonCutOff       = "REPLICA_CUT_OFF"
	reasonTokenExpired = "TOKEN_EXPIRED"
	reasonNotReady     = "NOT_READY"
	reasonNotEnrolled  = "MACHINE_NOT_ENROLLED"
)

// balancerDraws is how often a call asks a single address for a synced replica, since it may be a load balancer.
const balancerDraws = 3

// prefersSynced reports whether calls should pass over replicas that are behind or cut off from the API server. After a
// call has found no other, the next ones do not look for a while.
func (c *Client) prefersSynced() bool {
	c.mu.Lock()
	defer c.mu.Unlock()
	return time.Since(c.noneSynced) >= avoidTime
}

// foundNoneSynced records that a call found no synced replica, which suspends the preference for avoidTime.
func (c *Client) foundNoneSynced() {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.noneSynced = time.Now()
}

// withPreference asks a cut-off replica to turn the call away, if synced is set.
func withPreference(ctx context.Context, synced bool) context.Context {
	if !synced {
		return ctx
	}
	return metadata.AppendToOutgoingContext(ctx, syncwire.PreferSyncedHeader, "1")
}

// withMark shows the highest high-water mark to the server, which stops issuing if it cannot catch up.
func (c *Client) withMark(ctx context.Context) context.Context {
	mark, _ := proto.Marshal(c.highest()) // it has no field that could be invalid
	return metadata.AppendToOutgoingContext(ctx, syncwire.MarkHeader, string(mark))
}

// refusedFor reports whether a server, or any of several, refused a call for one of the reasons.
func refusedFor(err error, reasons ...string) bool {
	if all, ok := errors.AsType[Failures](err); ok {
		return slices.ContainsFunc(all, func(f Failure) bool { return refusedFor(f.Err, reasons...) })
	}
	r, ok := errors.AsType[*Refused](err)
	return ok && slices.Contains(reasons, r.Reason)
}

// expiryError returns an error if a token has expired.
func expiryError(token string) error {
	if end, ok := TokenExpiry(token); ok && time.Now().After(end) {
		return fmt.Errorf("token expired at %s; check that it is being refreshed", text.Time(end))
	}
	return nil
}

// explainExpiry adds the token's expiry time to an error that says the token has expired. The server's own message has
// no details, because it tells an unauthenticated caller nothing.
func explainExpiry(ctx context.Context, err error) error {
	if !refusedFor(err, reasonTokenExpired) {
		return err
	}
	md, _ := metadata.FromOutgoingContext(ctx)
	for _, header := range md.Get("authorization") {
		if expired := expiryError(strings.TrimPrefix(header, "Bearer ")); expired != nil {
			return fmt.Errorf("%w: %w", expired, err)
		}
	}
	return err
}
