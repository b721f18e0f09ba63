package status

import (
	"context"
	"fmt"

	"google.golang.org/grpc"

	"github.com/chancery-project/chancery/api/adminv1"
	"github.com/chancery-project/chancery/health"
)

// FetchSPIRE returns the health of the followed bundle, or nil if the server follows none.
func FetchSPIRE(ctx context.Context, conn grpc.ClientConnInterface) (*health.SPIRE, error) {
	st, err := adminv1.NewSPIREClient(conn).GetFollowed(ctx, new(adminv1.GetFollowedRequest))
	if err != nil {
		return nil, fmt.Errorf("querying the server about SPIRE's bundle: %w", err)
	}
	return SPIREOf(st), nil
}

// SPIREOf converts a status, as FetchSPIRE does.
func SPIREOf(st *adminv1.FollowedStatus) *health.SPIRE {
	if !st.GetFollowing() {
		return nil
	}
	return &health.SPIRE{Roots: len(st.GetRoots()), JWTKeys: len(st.GetJwtKeys()), Problems: st.GetProblems()}
}
