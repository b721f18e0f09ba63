package adminapi

import (
	"fmt"
	"slices"

	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	"github.com/chancery-project/chancery/api/chanceryv1"
	"github.com/chancery-project/chancery/ca/document"
	"github.com/chancery-project/chancery/internal/text"
	"github.com/chancery-project/chancery/rotate/phases"
	"github.com/chancery-project/chancery/rotate/planner"
	"github.com/chancery-project/chancery/sync/hub"
	"github.com/chancery-project/chancery/trust"
)

// target returns the target of a migration, or nil if the request is not for one.
func target(q *chanceryv1.StartRotationRequest) (*phases.Target, error) {
	if q.GetToDomain() == "" {
		return nil, nil
	}
	to, err := trust.ParseDomain(q.GetToDomain())
	switch {
	case err != nil:
		return nil, status.Errorf(codes.InvalidArgument, "to_domain: %v", err)
	case q.GetKind() != string(document.KindRoot) || q.GetReason() == Compromised:
		return nil, status.Errorf(codes.InvalidArgument,
			"a migration to trust domain %s must be a root rotation, and not for a compromised key", to)
	}
	p := portion(q)
	return &phases.Target{Domain: to, Share: p.Share, Namespaces: p.Namespaces}, nil
}

// portion returns the identities that a request moves at first.
func portion(q *chanceryv1.StartRotationRequest) document.Portion {
	var share *int
	if q.Share != nil {
		share = new(int(min(q.GetShare(), phases.All+1))) // rejected later if too large
	}
	return firstPortion(share, slices.Compact(slices.Sorted(slices.Values(q.GetNamespaces()))))
}

// firstPortion returns the identities that move first. If share is nil, it defaults to 0 when namespaces are listed, so
// that only those move, and to all identities otherwise.
func firstPortion(share *int, namespaces []string) document.Portion {
	p := document.Portion{Namespaces: namespaces}
	if share != nil {
		p.Share = *share
	} else if len(namespaces) == 0 {
		p.Share = phases.All
	}
	return p
}

// partial returns the portion of a root rotation that is no migration, or nil if it moves all identities at once.
func partial(q *chanceryv1.StartRotationRequest) (*document.Portion, error) {
	switch p := portion(q); {
	case q.GetToDomain() != "" || (q.Share == nil && len(p.Namespaces) == 0): // a migration, or no portion was asked for
		return nil, nil
	case q.GetKind() != string(document.KindRoot) || q.GetReason() == Compromised:
		return nil, status.Error(codes.InvalidArgument,
			"a share or namespaces apply only to a migration or a rotation of the root, and not to a compromised key")
	case p.Share == phases.All:
		return nil, nil
	default:
		return &p, nil
	}
}

// CheckMigration rejects a migration to an alias or to a federated trust domain.
func CheckMigration(to trust.Domain, aliases, federated []trust.Domain) error {
	switch {
	case slices.Contains(aliases, to):
		return fmt.Errorf("trust domain %s is in trustDomainAliases, and aliases are never issued; remove it there on "+
			"every server first", to)
	case slices.Contains(federated, to):
		return fmt.Errorf("trust domain %s is federated (`federation` in the config), and a trust domain cannot be "+
			"both local and federated; remove it there on every server first, or choose another name", to)
	}
	return nil
}

// maxNamed limits the resource names reported for one agent.
const maxNamed = 5

// FormerUses adapts hub.Hub.Former for the planner. The result lists the agents whose consumers still request resources
// of a former trust domain.
func FormerUses(of func(trust.Domain) ([]hub.Former, int)) func(trust.Domain) []planner.Use {
	return func(left trust.Domain) (all []planner.Use) {
		some, n := of(left)
		for _, f := range some {
			names := text.List(f.Names, maxNamed)
			all = append(all, planner.Use{
				Kind: "names", Who: f.Agent, Detail: "its consumers request " + names, Count: uint64(n),
			})
		}
		return all
	}
}
