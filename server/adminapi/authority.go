package adminapi

import (
	"context"
	"crypto/x509"
	"errors"
	"maps"
	"slices"

	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"
	"google.golang.org/protobuf/types/known/timestamppb"

	"github.com/chancery-project/chancery/admin/access"
	"github.com/chancery-project/chancery/api/chanceryv1"
	"github.com/chancery-project/chancery/ca/authority"
	"github.com/chancery-project/chancery/ca/document"
	"github.com/chancery-project/chancery/internal/rpc"
	"github.com/chancery-project/chancery/trust"
	"github.com/chancery-project/chancery/trust/pki"
)

// DescribeAuthority converts a document to its public form, sorted by trust domain.
func DescribeAuthority(d *document.Document) (*chanceryv1.GetAuthoritiesResponse, error) {
	resp := new(chanceryv1.GetAuthoritiesResponse)
	for _, name := range slices.Sorted(maps.Keys(d.Domains)) {
		state := d.Domains[name]
		if td, err := trust.ParseDomain(name); err == nil { // the lineage's current name
			name = state.CurrentDomain(td).String()
		}
		out := &chanceryv1.DomainAuthorities{
			TrustDomain: name, Generation: state.Generation, BundleKey: state.PublicBundleKey(),
		}
		for i := range state.Authorities {
			one, err := DescribeDocument(&state.Authorities[i])
			if err != nil {
				return nil, err
			}
			out.Authorities = append(out.Authorities, one)
		}
		resp.Domains = append(resp.Domains, out)
	}
	return resp, nil
}

// GetAuthorities returns the document's authorities, without keys.
func (s Service) GetAuthorities(
	ctx context.Context, _ *chanceryv1.GetAuthoritiesRequest,
) (*chanceryv1.GetAuthoritiesResponse, error) {
	if err := access.Audited(ctx, access.ActorOf, s.Log, "authority show"); err != nil {
		return nil, err
	}
	resp, err := DescribeAuthority(s.Authority.Document())
	if err != nil {
		return nil, status.Error(codes.Internal, err.Error())
	}
	return resp, nil
}

// RequestIssuer creates the next issuer's key and CSR. The authority audits the call.
func (s Service) RequestIssuer(
	ctx context.Context, r *chanceryv1.RequestIssuerRequest,
) (*chanceryv1.RequestIssuerResponse, error) {
	actor, err := access.ActorOf(ctx)
	if err != nil {
		return nil, err
	}
	der, err := s.Authority.Requests.ForAdmin(ctx, actor, r.GetRoot(), r.GetFresh())
	if err != nil {
		return nil, status.Error(codes.FailedPrecondition, err.Error())
	}
	return &chanceryv1.RequestIssuerResponse{Request: der}, nil
}

// ImportIssuer activates the certificate signed for that CSR. The authority audits the call.
func (s Service) ImportIssuer(
	ctx context.Context, r *chanceryv1.ImportIssuerRequest,
) (*chanceryv1.ImportIssuerResponse, error) {
	actor, err := access.ActorOf(ctx)
	if err != nil {
		return nil, err
	}
	if n := len(r.GetCertificates()); n > trust.MaxCertificates {
		return nil, status.Errorf(codes.InvalidArgument, "got %d certificates; the limit is %d",
			n, trust.MaxCertificates)
	}
	var chain []*x509.Certificate
	for i, der := range r.GetCertificates() {
		cert, err := x509.ParseCertificate(der)
		if err != nil {
			return nil, status.Errorf(codes.InvalidArgument, "cannot parse certificate %d: %v", i, err)
		}
		chain = append(chain, cert)
	}
	err = s.Authority.Importer.Import(ctx, actor, chain)
	if polling, waits := errors.AsType[authority.PollingError](err); waits {
		return &chanceryv1.ImportIssuerResponse{SignsAfter: timestamppb.New(polling.Until)}, nil
	} else if err != nil {
		return nil, status.Error(codes.FailedPrecondition, err.Error())
	}
	return &chanceryv1.ImportIssuerResponse{Rotation: AwaitedBy(s.Authority.Document(), chain[0])}, nil
}

// AwaitedBy returns the ID of the rotation that will activate an imported issuer, or "" if there is none. The issuer
// must be prepared, and be either the rotation's new issuer or under its new root.
func AwaitedBy(d *document.Document, issuer *x509.Certificate) string {
	for _, state := range d.Domains {
		x := state.Authorities.Get(document.KindIssuer, pki.ID(issuer))
		r := state.Rotation
		if x != nil && r != nil && x.State == document.StatePrepared && (x.RootID() == r.ToRoot || x.ID == r.ToIssuer) {
			return r.ID
		}
	}
	return ""
}

// DescribeDocument returns the public form of an authority.
func DescribeDocument(a *document.Authority) (*chanceryv1.Authority, error) {
	cert, err := a.X509()
	if err != nil {
		return nil, err
	}
	return &chanceryv1.Authority{
		Id: a.ID, Kind: string(a.Kind), State: string(a.State), Generation: a.Generation, Certificate: cert.Raw,
		Tainted: rpc.OptionalTimestamp(a.Tainted),
	}, nil
}
