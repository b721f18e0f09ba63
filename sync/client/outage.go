package client

import (
	"context"

	"google.golang.org/grpc/metadata"

	"github.com/chancery-project/chancery/api/syncwire"
)

// A replica is synced unless it is behind another replica or cut off from the API server. Calls prefer synced replicas,
// but use any other rather than fail; see failover.askAll.

// Reasons with which a server refuses a call. They match those of package csr.
const (
	reasonCutOff       = "REPLICA_CUT_OFF"
	reasonTokenExpired = "TOKEN_EXPIRED"
	reasonNotReady     = "NOT_READY"
	reasonNotEnrolled  = "MACHINE_NOT_ENROLLED"
)

// balancerDraws is how often a call asks a single address for a synced replica, since it may be a load balancer.
const balancerDraws = 3

// withPreference asks a cut-off replica to turn the call away, if synced is set.
func withPreference(ctx context.Context, synced bool) context.Context {
	if !synced {
		return ctx
	}
	return metadata.AppendToOutgoingContext(ctx, syncwire.PreferSyncedHeader, "1")
}
