package console

import (
	"cmp"
	"context"
	"net/url"
	"slices"

	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	"github.com/chancery-project/chancery/ca/checkup"
	"github.com/chancery-project/chancery/internal/api/jwtv1"
)

// certificate is a row of the CA chain.
type certificate struct {
	checkup.Certificate
	KeyStore string // empty if the server does not hold the key
}

type authority struct {
	Chain []certificate
	JWT   *jwtv1.JWTKeyList
}

func loadAuthority(ctx context.Context, f *fleet, _ url.Values) (any, error) {
	keys, err := jwtv1.NewJWTKeysClient(f.Replicas[0].conn).ListJWTKeys(ctx, new(jwtv1.ListJWTKeysRequest))
	if err != nil && status.Code(err) != codes.Unimplemented {
		return nil, f.explain(err)
	}
	return &authority{Chain: chainOf(f.State()), JWT: keys}, nil
}

// chainOf returns the chain that signs, from its root down, and then the other CA certificates.
func chainOf(s *checkup.State) []certificate {
	var chain []certificate
	for _, c := range s.Certs {
		row := certificate{Certificate: c}
		if i := slices.IndexFunc(s.Keys, func(k checkup.Key) bool { return k.Name == c.Name() }); i >= 0 {
			row.KeyStore = s.Keys[i].Store
		}
		chain = append(chain, row)
	}
	kinds := []string{checkup.KindRoot, checkup.KindIntermediate, checkup.KindIssuer, checkup.KindServer}
	rank := func(c certificate) int {
		if c.InUse {
			return slices.Index(kinds, c.Kind)
		}
		return len(kinds) + slices.Index(kinds, c.Kind)
	}
	slices.SortStableFunc(chain, func(a, b certificate) int { return cmp.Compare(rank(a), rank(b)) })
	return chain
}
