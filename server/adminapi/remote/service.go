package remote

import (
	"bytes"
	"cmp"
	"context"
	"crypto"
	"crypto/sha256"
	"crypto/x509"
	"encoding/hex"
	"errors"
	"fmt"
	"slices"
	"strings"
	"time"

	"golang.org/x/time/rate"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/credentials"
	"google.golang.org/grpc/peer"
	"google.golang.org/grpc/status"

	"github.com/chancery-project/chancery/admin/access"
	"github.com/chancery-project/chancery/api/adminv1"
	"github.com/chancery-project/chancery/api/roles"
	"github.com/chancery-project/chancery/ca"
	"github.com/chancery-project/chancery/ca/audit"
	"github.com/chancery-project/chancery/ca/authority"
	"github.com/chancery-project/chancery/ca/document"
	"github.com/chancery-project/chancery/internal/limits"
	"github.com/chancery-project/chancery/internal/text"
	"github.com/chancery-project/chancery/rotate/evidence"
	"github.com/chancery-project/chancery/trust"
	"github.com/chancery-project/chancery/trust/pki"
)

// maxCSR bounds a certificate request; one for an RSA key of 8192 bits has about 2 kB.
const maxCSR = 16 << 10

// A person can refresh refreshBurst certificates, and then one a minute. maxPeople bounds the memory of that limit.
const (
	refreshBurst = 100
	maxPeople    = 10_000
)

// ServiceConfig configures a Service.
type ServiceConfig struct {
	SVIDs     *SVIDs
	Profile   ca.ProfileConfig   // of workloads, whose lifetimes and key types also apply to admins
	Workloads *ca.Profile        // the same, with the current default lifetime and key type
	Authority *authority.Manager // issues and records the certificates
	Ledger    *evidence.Ledger
	Replica   string
	Log       *audit.Log
	ActorOf   access.ActorFunc
}

// Service implements chancery.v1.Access.
//
// No rotation locks an admin out. A recorded certificate works afterwards. For any other, a rotation waits until its
// directory has the new roots and a certificate of the new issuer, or until it expires. It never waits for a viewer,
// who must not be able to hold a rotation.
type Service struct {
	adminv1.UnimplementedAccessServer
	config    ServiceConfig
	profile   *ca.Profile
	refreshes *limits.Rate[string] // by the path of a listed identity
	mints     *limits.Rate[string] // by actor
}

// NewService returns the service.
func NewService(c ServiceConfig) (*Service, error) {
	c.Profile.IDPaths = nil // admins and viewers list the IDs
	profile, err := ca.NewProfile("admin", c.Profile)
	if err != nil {
		return nil, err
	}
	refreshes := limits.NewSeparateRate[string](rate.Every(time.Minute), refreshBurst, maxPeople)
	mints := limits.NewSeparateRate[string](1, mintBurst, maxPeople)
	c.Ledger.Exclusions.WatchAdmins(c.SVIDs.lasting)
	return &Service{config: c, profile: profile.ForMachines(), refreshes: refreshes, mints: mints}, nil
}

// WhoAmI returns the caller.
func (s *Service) WhoAmI(ctx context.Context, _ *adminv1.WhoAmIRequest) (*adminv1.WhoAmIResponse, error) {
	caller, ok := access.CallerOf(ctx)
	if !ok {
		return nil, status.Error(codes.PermissionDenied, "the caller is not authenticated")
	}
	return &adminv1.WhoAmIResponse{
		Name: caller.Name, Role: caller.Role.String(), TrustDomain: s.present().String(), Replica: s.config.Replica,
		Scopes: caller.Scopes, KeyType: string(s.config.Workloads.DefaultKeyType()),
	}, nil
}

// present returns the CA's current trust domain.
func (s *Service) present() trust.Domain {
	return s.config.SVIDs.Document().CurrentDomain(s.config.SVIDs.Domain)
}

// IssueAdminCertificate issues a certificate for a listed identity.
func (s *Service) IssueAdminCertificate(
	ctx context.Context, q *adminv1.IssueAdminCertificateRequest,
) (*adminv1.AdminCertificate, error) {
	actor, err := s.config.ActorOf(ctx)
	if err != nil {
		return nil, err
	}
	name := q.GetIdentity()
	ttl := q.GetTtl().AsDuration()
	if strings.HasPrefix(name, "/") {
		name = s.present().URI() + name
	}
	id, err := trust.ParseID(name)
	if err != nil {
		return nil, status.Error(codes.InvalidArgument, err.Error())
	}
	ttl = cmp.Or(ttl, s.config.Workloads.DefaultTTL())
	if ttl < ca.MinTTL || ttl > s.profile.MaxTTL() {
		return nil, status.Errorf(codes.InvalidArgument, "the lifetime %s must be between %s and profile.maxTTL, %s",
			text.FlagValue(ttl), ca.MinTTL, text.FlagValue(s.profile.MaxTTL()))
	}
	key, err := keyOf(q.GetCsr())
	if err != nil {
		return nil, status.Errorf(codes.InvalidArgument, "invalid CSR: %v", err)
	}
	if err := s.issuable(id); err != nil {
		return nil, err
	}
	issuer, id, err := s.config.Authority.Signing.IssuerFor(id)
	if err != nil {
		return nil, status.Error(codes.Unavailable, err.Error())
	}
	if s.config.SVIDs.Tainted(issuer.Certificate()) {
		return nil, status.Error(codes.Unavailable, "the issuer is tainted, so its certificate would be refused; "+
			"retry once `chancery rotate status` shows that the successor signs")
	}
	if err := access.Record(ctx, s.config.Log, actor, "admin-cert create "+id.String()); err != nil {
		return nil, err
	}
	leaf, err := s.issue(ctx, issuer, ca.Request{
		ID: id, PublicKey: key, TTL: ttl, Requester: audit.Requester{Method: "admin-cert create", User: actor},
	})
	if err != nil {
		return nil, err
	}
	s.keepOrTell(ctx, leaf)
	return s.deliver(issuer, id, leaf), nil
}

// keyOf returns the key of a CSR that proves possession of it.
func keyOf(der []byte) (crypto.PublicKey, error) {
	if len(der) == 0 || len(der) > maxCSR {
		return nil, fmt.Errorf("it has %d bytes of DER; expected 1 to %d", len(der), maxCSR)
	}
	request, err := x509.ParseCertificateRequest(der)
	if err != nil {
		return nil, err
	}
	if _, err := ca.TypeOf(request.PublicKey); err != nil { // first, because a huge key makes the signature costly
		return nil, err
	}
	return request.PublicKey, pki.CheckRequestSignature(request)
}

// issuable returns a gRPC error unless an identity may have an admin certificate.
func (s *Service) issuable(id trust.ID) error {
	svids := s.config.SVIDs
	problem := ""
	switch _, _, workload := id.Workload(); {
	case !svids.local(id.Domain()):
		problem = fmt.Sprintf("is not in trust domain %s; get its certificate from its own CA", s.present())
	case svids.roleOf(id) == 0:
		problem = "is not listed in admins, viewers or scopes; add it to the config of every server, and reload them"
	case workload:
		problem = "is a service account, whose SVID must come from an agent; give people IDs such as /admin/NAME"
	case svids.Revocations().Identity(id.String()):
		problem = "is revoked; restore it first"
	default:
		return nil
	}
	return status.Errorf(codes.FailedPrecondition, "%s %s", id, problem)
}

// RefreshAdminCertificate replaces the caller's roots and certificate if a rotation has outdated them. A new
// certificate keeps the key and the expiry of the old one. The response has no chain if the caller's files are current.
func (s *Service) RefreshAdminCertificate(
	ctx context.Context, q *adminv1.RefreshAdminCertificateRequest,
) (*adminv1.AdminCertificate, error) {
	chain, id, err := s.presented(ctx)
	if err != nil {
		return nil, err
	}
	issuer, currentID, err := s.config.Authority.Signing.IssuerFor(id)
	if err != nil {
		return nil, status.Error(codes.Unavailable, err.Error())
	}
	leaf := chain[0]
	out := s.response(issuer, id)
	outdated := currentID != id || hex.EncodeToString(leaf.AuthorityKeyId) != issuer.SKI() ||
		!bytes.Equal(leaf.RawIssuer, issuer.Certificate().RawSubject)
	switch {
	case outdated && s.config.SVIDs.Tainted(issuer.Certificate()): // only the roots are worth having
		out.Chain = pki.DER(chain)
	case outdated:
		// By person, so that a viewer can neither fill the logs during a rotation nor use up the admins' refreshes.
		if _, ok := s.refreshes.Allow(id.Path()); !ok {
			return nil, status.Error(codes.ResourceExhausted,
				"too many certificates of this identity are being replaced; retry in a minute")
		}
		next, err := s.issue(ctx, issuer.Until(leaf.NotAfter), ca.Request{
			ID: currentID, PublicKey: leaf.PublicKey, TTL: time.Until(leaf.NotAfter) + time.Second,
			Requester: audit.Requester{Method: "admin-cert refresh", SPIFFEID: id.String(),
				CredentialID: audit.CertificateID(leaf.SerialNumber)},
		})
		if err != nil {
			return nil, err
		}
		// The holder of a recorded certificate must not give it up for one that is not, so a failure to record fails
		// the call. The exception is a document that has no room for another record.
		if err := s.keep(ctx, next); err != nil && s.mayRecord(ctx) && !errors.Is(err, document.ErrAdminCertificates) {
			return nil, status.Errorf(codes.Unavailable, "recording the new certificate: %v", err)
		}
		return s.deliver(issuer, currentID, next), nil
	// The leaf is current, but the caller's roots or intermediates are not.
	case !slices.EqualFunc(q.GetRoots(), out.Roots, bytes.Equal) ||
		!slices.EqualFunc(chain[1:], issuer.Chain(), (*x509.Certificate).Equal): // one key may have two certificates
		out.Chain = append([][]byte{leaf.Raw}, pki.DER(issuer.Chain())...)
	default:
		// The ledger counts a response once the next call shows its certificate; this call is both.
		for range 2 {
			s.record(issuer, id, leaf, true)
		}
	}
	return out, nil
}

// presented returns the caller's admin certificate. It verifies it again, because another Authenticator may have
// admitted the call.
func (s *Service) presented(ctx context.Context) ([]*x509.Certificate, trust.ID, error) {
	chain := peerChain(ctx)
	if len(chain) == 0 {
		return nil, trust.ID{}, status.Error(codes.FailedPrecondition, "the call has no certificate to refresh")
	}
	id, refusal := s.config.SVIDs.verify(chain)
	if refusal != nil {
		return nil, id, status.Error(codes.FailedPrecondition, refusal.Message)
	}
	if attestation, err := ca.AttestationOf(chain[0]); err != nil || attestation != nil {
		return nil, id, status.Error(codes.FailedPrecondition, "the certificate is from an agent, which renews it")
	}
	return chain, id, s.issuable(id)
}

// peerChain returns the certificates that the caller presented in the TLS handshake, if any.
func peerChain(ctx context.Context) []*x509.Certificate {
	p, ok := peer.FromContext(ctx)
	if !ok {
		return nil
	}
	info, _ := p.AuthInfo.(credentials.TLSInfo)
	return info.State.PeerCertificates
}

// issue signs an admin certificate and reports it to the rotation ledger.
func (s *Service) issue(ctx context.Context, issuer *ca.Issuer, r ca.Request) (*x509.Certificate, error) {
	leaf, err := s.sign(ctx, issuer, s.profile, r)
	if err == nil {
		s.record(issuer, r.ID, leaf, false)
	}
	return leaf, err
}

// sign issues a certificate. While the store is unreachable, the ledger may shorten its lifetime; see Ledger.Reserve.
func (s *Service) sign(ctx context.Context, issuer *ca.Issuer, p *ca.Profile, r ca.Request) (*x509.Certificate, error) {
	until, err := s.config.Ledger.Reserve(ctx, time.Now().Add(p.Lifetime(r.TTL)+time.Second))
	if err != nil {
		return nil, status.Error(codes.Unavailable, err.Error())
	}
	if !until.IsZero() && until.Before(issuer.NotAfter()) {
		issuer = issuer.Until(until)
	}
	token, err := issuer.Prepare(p, r)
	if err != nil {
		return nil, issuanceError(err)
	}
	cert, err := issuer.Issue(ctx, token)
	if err != nil {
		return nil, issuanceError(err)
	}
	leaf, err := x509.ParseCertificate(cert.DER)
	if err != nil {
		return nil, issuanceError(err)
	}
	return leaf, nil
}

// deliver returns the response with a new certificate.
func (s *Service) deliver(issuer *ca.Issuer, id trust.ID, leaf *x509.Certificate) *adminv1.AdminCertificate {
	out := s.response(issuer, id)
	out.Chain = append([][]byte{leaf.Raw}, pki.DER(issuer.Chain())...)
	return out
}

// issuanceError converts an error of the issuer to a gRPC status.
func issuanceError(err error) error {
	if errors.Is(err, ca.ErrKey) || errors.Is(err, ca.ErrName) {
		return status.Error(codes.InvalidArgument, err.Error())
	}
	return status.Error(codes.Unavailable, err.Error())
}

// response returns a response with the current roots, role and CA pin, but without a chain.
func (s *Service) response(issuer *ca.Issuer, id trust.ID) *adminv1.AdminCertificate {
	svids := s.config.SVIDs
	return &adminv1.AdminCertificate{
		Roots: pki.DER(issuer.Bundle().All()), Role: svids.roleOf(id).String(),
		Pin: svids.Document().ServerPin(svids.Domain),
	}
}

// record tells the rotation's gates that an admin's certificate was issued or, with shown, that its holder has
// presented it. Other roles are not recorded, so that they cannot hold a rotation. The hash of the key takes the place
// of a pod's: it identifies the holder across refreshes and replicas.
func (s *Service) record(issuer *ca.Issuer, id trust.ID, leaf *x509.Certificate, shown bool) {
	if s.config.SVIDs.roleOf(id) < roles.Admin {
		return
	}
	key := sha256.Sum256(leaf.RawSubjectPublicKeyInfo)
	serial := hex.EncodeToString(leaf.SerialNumber.Bytes())
	holder := evidence.Client{
		Pod: key[:], Identity: id.String(), Caller: id.String(), API: "admin-cert",
		Remote:      "an admin-cert directory, which its next command updates",
		Certificate: fmt.Sprintf("%x", sha256.Sum256(leaf.Raw)),
	}
	if shown {
		holder.Shown = serial
	}
	s.config.Ledger.Recorder.ToClient(holder, evidence.Leaf{
		Issuer: issuer.SKI(), Serial: serial, Generation: issuer.Bundle().Generation(), NotAfter: leaf.NotAfter,
	})
}
