package remote

import (
	"cmp"
	"context"
	"encoding/hex"
	"time"

	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"
	"google.golang.org/protobuf/types/known/timestamppb"

	"github.com/chancery-project/chancery/admin/access"
	"github.com/chancery-project/chancery/api/adminv1"
	"github.com/chancery-project/chancery/ca"
	"github.com/chancery-project/chancery/ca/audit"
	"github.com/chancery-project/chancery/csr"
	"github.com/chancery-project/chancery/internal/text"
	"github.com/chancery-project/chancery/machine/registrations"
	"github.com/chancery-project/chancery/rotate/evidence"
	"github.com/chancery-project/chancery/trust"
	"github.com/chancery-project/chancery/trust/pki"
)

// The lifetimes of minted SVIDs. The profile and the JWT settings may shorten both.
const (
	defaultMintTTL = 10 * time.Minute
	maxMintTTL     = time.Hour
)

// A person can mint this many SVIDs, and then one a second.
const mintBurst = 1000

// ReasonMintRefused rejects an identity that has power over the CA or its agents, or is revoked.
const ReasonMintRefused = "MINT_REFUSED"

// Minter implements chancery.v1.Mint, which issues short-lived SVIDs to admins for tests.
type Minter struct {
	adminv1.UnimplementedMintServer
	Access        *Service
	Registrations *registrations.Registry // whose rules apply
	Issuance      *csr.Service
	JWTKeys       csr.JWTKeySource
	DerivesNames  func() bool
	// Privileged returns the paths of the identities that the config gives any power, each with the key that lists it.
	Privileged func() map[string]string
}

// MintSVID issues an SVID for a test: a JWT-SVID if the request has audiences, and otherwise an X.509-SVID for its CSR.
func (m *Minter) MintSVID(ctx context.Context, q *adminv1.MintSVIDRequest) (*adminv1.MintedSVID, error) {
	c := m.Access.config
	actor, err := c.ActorOf(ctx)
	if err != nil {
		return nil, err
	}
	ttl := cmp.Or(q.GetTtl().AsDuration(), defaultMintTTL)
	if ttl < ca.MinTTL || ttl > maxMintTTL {
		return nil, status.Errorf(codes.InvalidArgument, "the lifetime must be between %s and %s; for longer use, "+
			"create a registration", ca.MinTTL, text.FlagValue(maxMintTTL))
	}
	if _, ok := m.Access.mints.Allow(actor); !ok {
		return nil, status.Error(codes.Unavailable, "you are minting too many SVIDs; retry in a second")
	}
	r, refused := m.Registrations.CheckIdentity(ctx, q.GetSpiffeId(), q.GetDnsNames(), q.GetCommonName())
	if refused == nil {
		refused = m.checkUnprivileged(r.ID)
	}
	if refused != nil {
		refused.Record(c.Log, actor, "svid mint")
		return nil, refused.Status()
	}
	if err := access.Record(ctx, c.Log, actor, "svid mint "+r.ID.String()); err != nil {
		return nil, err
	}
	if len(q.GetAudiences()) > 0 {
		// A replica that may not sign certificates signs no tokens.
		if _, _, err := c.Authority.Signing.IssuerFor(r.ID); err != nil {
			return nil, issuanceError(err)
		}
		token, err := m.Issuance.MintJWT(ctx, m.JWTKeys, r.ID, q.GetAudiences(), ttl)
		return &adminv1.MintedSVID{SpiffeId: token.GetSpiffeId(), Expires: token.GetExpires(), Token: token.GetToken()}, err
	}
	r.PublicKey, err = keyOf(q.GetCsr())
	if err != nil {
		return nil, status.Errorf(codes.InvalidArgument, "invalid CSR: %v", err)
	}
	r.TTL = ttl
	r.DeriveName = m.DerivesNames()
	r.Attestation = &ca.Attestation{Cluster: ca.MintedCluster, Time: time.Now()}
	r.Requester = audit.Requester{Method: "svid mint", User: actor}
	return m.certificate(ctx, r)
}

// checkUnprivileged rejects an identity that has any power over the CA or its agents, or that is revoked.
func (m *Minter) checkUnprivileged(id trust.ID) *access.Rejection {
	svids := m.Access.config.SVIDs
	var problem string
	switch key := m.Privileged()[id.Path()]; {
	case svids.Listed(id):
		problem = "may use the admin API; use `chancery admin-cert create SPIFFE-ID --write DIR`"
	case key != "":
		problem = "is listed in " + key
	case m.Registrations.IsMachine(id):
		problem = "is the identity of a machine's agent"
	case svids.Revocations().Identity(id.String()):
		problem = "is revoked"
	default:
		return nil
	}
	return access.Reject(ReasonMintRefused, "%s %s", id, problem)
}

// certificate signs an X.509-SVID. It records the SVID in the rotation ledger as a consumer that never acknowledges
// anything.
func (m *Minter) certificate(ctx context.Context, r ca.Request) (_ *adminv1.MintedSVID, err error) {
	c := m.Access.config
	// Count the call under its issuer, so that a rotation does not miss a certificate that is being signed.
	var calls *evidence.Calls
	issuer := evidence.Enter(c.Ledger.InFlight, func() (issuer *ca.Issuer, _ *evidence.Calls) {
		issuer, r.ID, err = c.Authority.Signing.IssuerFor(r.ID)
		if err == nil {
			calls = c.Ledger.InFlight.Calls(issuer.SKI(), issuer.Bundle().Generation())
		}
		return issuer, calls
	})
	if err != nil {
		return nil, issuanceError(err)
	}
	defer calls.Leave()
	if c.SVIDs.Tainted(issuer.Certificate()) {
		return nil, status.Error(codes.Unavailable, "the issuer is tainted; retry once its successor signs")
	}
	leaf, err := m.Access.sign(ctx, issuer, c.Workloads.ForMachines().WithNames(), r)
	if err != nil {
		return nil, err
	}
	id := r.ID.String()
	c.Ledger.Recorder.ToClient(evidence.Client{
		Identity: id, Caller: id, API: "mint", Remote: r.Requester.User + ", who has minted it for a test",
	}, evidence.Leaf{
		Issuer: issuer.SKI(), Serial: hex.EncodeToString(leaf.SerialNumber.Bytes()),
		Generation: issuer.Bundle().Generation(), NotAfter: leaf.NotAfter,
	})
	return &adminv1.MintedSVID{
		SpiffeId: id, Expires: timestamppb.New(leaf.NotAfter), Roots: pki.DER(issuer.Bundle().All()),
		Chain: append([][]byte{leaf.Raw}, pki.DER(issuer.Chain())...),
	}, nil
}
