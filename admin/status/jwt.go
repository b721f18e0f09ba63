package status

import (
	"context"
	"fmt"

	"google.golang.org/grpc"

	"github.com/chancery-project/chancery/api/adminv1"
	"github.com/chancery-project/chancery/health"
)

// FetchJWT returns the health of the JWT keys, or nil if the server does not use any.
func FetchJWT(ctx context.Context, conn grpc.ClientConnInterface) (*health.JWT, error) {
	list, err := adminv1.NewJWTKeysClient(conn).ListJWTKeys(ctx, new(adminv1.ListJWTKeysRequest))
	if err != nil {
		return nil, fmt.Errorf("querying the server's JWT keys: %w", err)
	}
	return JWTOf(list), nil
}

// JWTOf converts a list of JWT keys, as FetchJWT does.
func JWTOf(list *adminv1.JWTKeyList) *health.JWT {
	if !list.GetEnabled() && len(list.GetKeys()) == 0 {
		return nil
	}
	j := &health.JWT{Error: list.GetError(), Stalled: list.GetStalled()}
	for _, k := range list.GetKeys() {
		if k.GetState() == "active" {
			j.ActiveKey = k.GetId()
		}
	}
	return j
}
