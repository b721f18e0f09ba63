package client

import (
	"context"
	"slices"

	"google.golang.org/grpc"

	"github.com/chancery-project/chancery/api/adminv1"
	"github.com/chancery-project/chancery/api/chanceryv1"
	"github.com/chancery-project/chancery/ca/document"
	"github.com/chancery-project/chancery/internal/collect"
	"github.com/chancery-project/chancery/trust"
)

// Lineage lists a CA's current trust domain, and then the others that it has through migrations. A path is the same
// identity in all of them.
type Lineage []trust.Domain

// FetchLineage asks a server for its trust domains. A scoped admin learns only the current one.
func FetchLineage(ctx context.Context, conn *Conn) (all Lineage, _ error) {
	if r, err := Identify(ctx, conn); err == nil && r.GetScoped() {
		who, err := adminv1.NewAccessClient(conn).WhoAmI(ctx, new(adminv1.WhoAmIRequest))
		if err != nil {
			return nil, err
		}
		domain, err := trust.ParseDomain(who.GetTrustDomain())
		return Lineage{domain}, err
	}
	resp, err := chanceryv1.NewAdminClient(conn).ListTrust(ctx, new(chanceryv1.ListTrustRequest),
		grpc.MaxCallRecvMsgSize(64<<20)) // it has every federated bundle
	for _, d := range resp.GetDomains() {
		if domain, err := trust.ParseDomain(d.GetTrustDomain()); err == nil && d.GetStanding() != "federated" {
			all = append(all, domain)
		}
	}
	return all, err
}

// Owns reports whether a SPIFFE ID or a path is one of the CA's.
func (l Lineage) Owns(id string) bool {
	path := document.IdentityPath(id)
	return id == path || slices.Contains(l.NamesOf(path), id)
}

// NamesOf returns the SPIFFE IDs of a path, the current one first.
func (l Lineage) NamesOf(path string) []string {
	return collect.Map(l, func(d trust.Domain) string { return FullID(path, d.String()) })
}
