package status

import (
	"context"
	"fmt"

	"google.golang.org/grpc"

	"github.com/chancery-project/chancery/ca/checkup"
	"github.com/chancery-project/chancery/internal/api/jwtv1"
)

// AskJWT returns the health of the JWT keys, or nil if the server does not use any.
func AskJWT(ctx context.Context, conn grpc.ClientConnInterface) (*checkup.JWT, error) {
	list, err := jwtv1.NewJWTKeysClient(conn).ListJWTKeys(ctx, new(jwtv1.ListJWTKeysRequest))
	if err != nil {
		return nil, fmt.Errorf("querying the server's JWT keys: %w", err)
	}
	return JWTOf(list), nil
}

// JWTOf converts a list of JWT keys, as AskJWT does.
func JWTOf(list *jwtv1.JWTKeyList) *checkup.JWT {
	if !list.GetEnabled() && len(list.GetKeys()) == 0 {
		return nil
	}
	j := &checkup.JWT{Error: list.GetError(), Stalled: list.GetStalled()}
	for _, k := range list.GetKeys() {
		if k.GetState() == "active" {
			j.ActiveKey = k.GetId()
		}
	}
	return j
}
