package status

import (
	"context"
	"fmt"

	"google.golang.org/grpc"

	"github.com/chancery-project/chancery/ca/checkup"
	"github.com/chancery-project/chancery/internal/api/spirev1"
)

// AskSPIRE returns the health of the followed bundle, or nil if the server follows none.
func AskSPIRE(ctx context.Context, conn grpc.ClientConnInterface) (*checkup.SPIRE, error) {
	st, err := spirev1.NewSPIREClient(conn).GetFollowed(ctx, new(spirev1.GetFollowedRequest))
	if err != nil {
		return nil, fmt.Errorf("querying the server about SPIRE's bundle: %w", err)
	}
	return SPIREOf(st), nil
}

// SPIREOf converts a status, as AskSPIRE does.
func SPIREOf(st *spirev1.FollowedStatus) *checkup.SPIRE {
	if !st.GetFollowing() {
		return nil
	}
	return &checkup.SPIRE{Roots: len(st.GetRoots()), JWTKeys: len(st.GetJwtKeys()), Problems: st.GetProblems()}
}
