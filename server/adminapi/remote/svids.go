package remote

import (
	"context"
	"crypto/x509"
	"fmt"
	"log/slog"
	"slices"
	"time"

	"github.com/chancery-project/chancery/admin/access"
	"github.com/chancery-project/chancery/api/roles"
	"github.com/chancery-project/chancery/ca"
	"github.com/chancery-project/chancery/ca/document"
	"github.com/chancery-project/chancery/ca/revocation"
	"github.com/chancery-project/chancery/internal/collect"
	"github.com/chancery-project/chancery/internal/text"
	"github.com/chancery-project/chancery/trust"
)

// The reasons for which an SVID is refused.
const (
	ReasonExpired   = "admin_expired"
	ReasonUntrusted = "admin_untrusted"
	ReasonRevoked   = "admin_revoked"
	ReasonTainted   = "admin_tainted"
	ReasonNotReady  = "admin_not_ready"
)

const getAnother = "get a new one from an agent, or with `chancery admin-cert create SPIFFE-ID --write DIR`"

// SVIDs authenticates callers by their X.509-SVIDs, against the current roots, issuers, revocations and taints. A
// recorded certificate needs no chain.
type SVIDs struct {
	Settings    func() *Settings
	Domain      trust.Domain // any name of the CA
	Document    func() *document.Document
	Revocations func() *revocation.Set
	Tainted     func(*x509.Certificate) bool
	OwnIssuer   func(*x509.Certificate) bool // whether it has the key of one of this CA's issuers
	OwnClusters []string                     // those whose API server controls this CA anyway
}

// Authenticate verifies a caller's SVID, and returns its role and scopes. The role is zero if the config does not list
// it.
func (s *SVIDs) Authenticate(_ context.Context, p access.Peer) (access.Caller, error) {
	if len(p.Chain) == 0 || len(p.Chain[0].URIs) == 0 {
		return access.Caller{}, access.ErrNoCredential
	}
	id, refusal := s.verify(p.Chain)
	if refusal != nil {
		return access.Caller{}, refusal
	}
	return access.Caller{Name: id.String(), Role: s.roleOf(id), Scopes: s.scopesOf(id)}, nil
}

// local reports whether a trust domain is the CA's own, before, during or after a migration.
func (s *SVIDs) local(d trust.Domain) bool { return slices.Contains(s.Document().Names(s.Domain), d) }

// roleOf returns the role of an identity. An entry in one of the CA's own trust domains applies in all of them, so that
// it follows a migration.
func (s *SVIDs) roleOf(id trust.ID) (role roles.Role) {
	for _, listed := range s.listings(id) {
		role = max(role, s.Settings().roles[listed])
	}
	return role
}

// scopesOf returns the names of an identity's scopes, which follow a migration too.
func (s *SVIDs) scopesOf(id trust.ID) (names []string) {
	for _, listed := range s.listings(id) {
		names = append(names, s.Settings().scopes[listed]...)
	}
	return collect.Distinct(names)
}

// Listed reports whether the config gives an identity any access to the admin API.
func (s *SVIDs) Listed(id trust.ID) bool { return s.roleOf(id) != 0 || len(s.scopesOf(id)) > 0 }

// listings returns the IDs under which the config may list an identity.
func (s *SVIDs) listings(id trust.ID) []trust.ID {
	names := s.Document().Names(s.Domain)
	if !slices.Contains(names, id.Domain()) {
		return []trust.ID{id}
	}
	return collect.Map(names, id.WithDomain)
}

// bundleOf returns the roots of a local or federated trust domain, or nil.
func (s *SVIDs) bundleOf(d trust.Domain) *trust.Bundle {
	doc := s.Document()
	if s.local(d) {
		own, _ := doc.Bundle(s.Domain)
		return own.Of(d)
	}
	federated, err := document.ReadFederatedBundle(doc.Federated, d)
	if err != nil || federated == nil {
		return nil
	}
	b, _ := trust.NewBundle(d, 0, federated.Roots)
	return b
}

// verify returns the identity of a chain that may authenticate an admin call, or why it is refused.
func (s *SVIDs) verify(chain []*x509.Certificate) (trust.ID, *access.Refusal) {
	leaf := chain[0]
	now := time.Now()
	// An expired certificate is verified as of its expiry, so that the refusal can name its owner.
	at := now
	if now.After(leaf.NotAfter) {
		at = leaf.NotAfter // to learn whose it was
	}
	id, paths, err := trust.Verify(chain, s.bundleOf, at)
	recorded, recordRevoked := s.recorded(leaf)
	// A recorded certificate needs no valid chain.
	if recorded && !at.Before(leaf.NotBefore) {
		id, err = trust.LeafID(leaf)
	}
	refuse := func(reason, format string, args ...any) (trust.ID, *access.Refusal) {
		return trust.ID{}, &access.Refusal{Reason: reason, Actor: id.String(), Temporary: reason == ReasonNotReady,
			Message: fmt.Sprintf(format, args...)}
	}
	switch {
	case err != nil:
		return refuse(ReasonUntrusted, "the server does not trust your certificate: %s; %s",
			text.Shorten(err.Error(), 400), getAnother)
	case at != now:
		return refuse(ReasonExpired, "the certificate of %s expired at %s; %s", id, text.Time(at), getAnother)
	case !trust.ForTLS(leaf, x509.ExtKeyUsageClientAuth):
		return refuse(ReasonUntrusted, "the certificate of %s is not valid for TLS clients", id)
	case ca.IsMinted(leaf): // its ID may have become an admin's since, or be one at a federated CA
		return refuse(ReasonUntrusted, "the certificate of %s was minted for a test; %s", id, getAnother)
	case !s.local(id.Domain()): // issuers, revocations and taints concern only this CA
		return id, nil
	}
	set := s.Revocations()
	revoked, sure := set.Certificate(leaf)
	untainted := func(path []*x509.Certificate) bool { return !slices.ContainsFunc(path[1:], s.Tainted) }
	own := func(path []*x509.Certificate) bool { return len(path) > 1 && s.OwnIssuer(path[1]) }
	switch {
	case set.Identity(id.String()):
		return refuse(ReasonRevoked, "%s is revoked; another admin can restore it", id)
	case revoked || recordRevoked:
		return refuse(ReasonRevoked, "certificate %x of %s is revoked; %s", leaf.SerialNumber.Bytes(), id, getAnother)
	case recorded:
		return id, nil
	case !slices.ContainsFunc(paths, untainted):
		return refuse(ReasonTainted, "the certificate of %s is under a compromised authority, and was not recorded "+
			"before that; %s on the admin socket", id, getAnother)
	case !slices.ContainsFunc(paths, own):
		return refuse(ReasonUntrusted, "the certificate of %s is under a root of this CA, but not from one of its "+
			"issuers; %s", id, getAnother)
	case s.fromDownstreamCluster(leaf):
		return refuse(ReasonUntrusted, "the certificate of %s was issued for a token of a downstream cluster, which "+
			"may not administer its parent; use `chancery admin-cert create SPIFFE-ID --write DIR`", id)
	case !sure:
		return refuse(ReasonNotReady, "revocations are still being loaded from the issuance log; retry, or use the "+
			"admin socket")
	}
	return id, nil
}

// fromDownstreamCluster reports whether an SVID rests on a token of a cluster whose CA follows this one. That cluster's
// API server can sign a token for any service account.
func (s *SVIDs) fromDownstreamCluster(leaf *x509.Certificate) bool {
	att, err := ca.AttestationOf(leaf)
	if err != nil || att == nil || slices.Contains(s.OwnClusters, att.Cluster) {
		return false
	}
	return slices.ContainsFunc(s.Document().Of(s.Domain).Downstream, func(x document.DownstreamServer) bool {
		return x.Cluster == att.Cluster && x.Account != document.JoinedAccount
	})
}

// Warn logs the entries that are probably mistakes.
func (s *SVIDs) Warn(logger *slog.Logger) {
	for id, role := range s.Settings().roles {
		if _, _, workload := id.Workload(); workload && role == roles.Admin {
			logger.Warn("a service account is an admin: anyone who can run a pod with it, and the node of such a pod, "+
				"controls the CA", "spiffe_id", id.String())
		}
		if s.bundleOf(id.Domain()) == nil {
			logger.Warn("an admin or viewer cannot connect until this server has the roots of its trust domain",
				"spiffe_id", id.String())
		}
	}
}
