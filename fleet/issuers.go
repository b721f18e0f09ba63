package fleet

import (
	"cmp"
	"context"
	"crypto"
	"crypto/x509"
	"fmt"
	"slices"
	"time"

	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"

	"github.com/chancery-project/chancery/ca"
	"github.com/chancery-project/chancery/ca/audit"
	"github.com/chancery-project/chancery/ca/authority"
	"github.com/chancery-project/chancery/ca/document"
	"github.com/chancery-project/chancery/ca/replica"
	"github.com/chancery-project/chancery/csr"
	"github.com/chancery-project/chancery/trust"
	"github.com/chancery-project/chancery/trust/pki"
)

// Services returns two gRPC services: one signs issuers for downstream servers, and the other is the stream by which
// they follow this CA. It fails if the config has grants although this CA cannot sign issuers. After any rotation it
// does not fail, because the rotation may be the cause; each request then fails instead.
func Services(
	service *csr.Service, td trust.Domain, a *authority.Manager, grants map[trust.ID]csr.DownstreamGrant,
	followed *Service,
) ([]*grpc.ServiceDesc, error) {
	state := a.Document().Of(td)
	neverRotated := state.Rotation == nil && len(state.Past) == 0
	err := followed.env.Rotation.CheckSignsIssuers(context.Background(), false) // sends no request to this CA's parent
	if err != nil && len(grants) > 0 && neverRotated {
		return nil, fmt.Errorf("issuers: %w", err)
	}
	byID := map[trust.ID]csr.DownstreamGrant{}
	for id, g := range grants { // keyed in the trust domain that the config names
		byID[id.WithDomain(td)] = g
	}
	c := csr.DownstreamConfig{Domain: td, Grants: byID, Signer: issuerSigner{td, a}, Joined: followed.Joined}
	return []*grpc.ServiceDesc{
		csr.DownstreamService(service, c), csr.FollowService(service, c, followed.streams.Follow),
	}, nil
}

// issuerSigner signs issuers for downstream servers. It records each one in the authority document before returning it,
// so that no replica retires the issuer's root while it is in use, even months later.
type issuerSigner struct {
	domain    trust.Domain
	authority *authority.Manager
}

// DomainOf returns the trust domain of an issuer under the root with the given ID. It implements csr.IssuerSigner.
func (s issuerSigner) DomainOf(id string) (trust.Domain, error) {
	doc := s.authority.Document()
	current := doc.CurrentDomain(s.domain)
	if id == "" { // a server that does not follow this CA names no root
		return current, nil
	}
	root, err := s.signingRoot(doc, id)
	if err != nil {
		return trust.Domain{}, cannotSign(err)
	}
	return root.DomainOf(current), nil
}

// signingRoot returns the root with an ID, or the active root for "", if that root may sign for a downstream server. A
// server that follows this CA may also name the new root of a rotation. Its own gates keep it from using that issuer
// too early.
func (s issuerSigner) signingRoot(doc *document.Document, id string) (*document.Authority, error) {
	root, err := doc.Active(s.domain, document.KindRoot)
	if err != nil {
		return nil, err
	}
	switch r := doc.Rotating(s.domain); {
	case id == "" && r != nil && r.Migration != nil: // the downstream server would pin the root of one trust domain
		return nil, fmt.Errorf("cannot sign an issuer for a downstream CA while trust domain %s migrates to %s",
			r.Migration.From, r.Migration.To)
	case id != "" && r != nil && r.ToRoot == id:
		root = doc.Of(s.domain).Authorities.Get(document.KindRoot, id)
	}
	otherRoot := root != nil && id != "" && root.ID != id
	if root == nil || root.Tainted != nil || otherRoot {
		return nil, fmt.Errorf("root %.80s no longer signs", cmp.Or(id, "of the active issuer"))
	}
	if _, err := doc.ClusterSigner(s.domain, root); err != nil {
		return nil, fmt.Errorf("the parent cannot sign issuers: %w", err)
	}
	return root, nil
}

// SignIssuer signs an issuer under the root with the given ID, records it in the authority document, and returns its
// chain including the root. It implements csr.IssuerSigner.
func (s issuerSigner) SignIssuer(
	ctx context.Context, id string, pub crypto.PublicKey, terms ca.IssuerTerms, who audit.Requester,
) ([]*x509.Certificate, error) {
	doc := s.authority.Document()
	if err := CheckAllowed(doc.Of(s.domain), who); err != nil {
		return nil, err
	}
	root, err := s.signingRoot(doc, id)
	if err != nil {
		return nil, fmt.Errorf("%w: %w", ca.ErrNotReady, err)
	}
	signer, err := s.authority.Downstream.ClusterSigner(ctx, doc, root)
	if err != nil { // such as an outage of the key store, which another replica may still reach
		return nil, fmt.Errorf("%w: %w", ca.ErrNotReady, err)
	}
	if err := pki.CheckPathLength(signer.Path(), 1+terms.PathLen, signer.Domain().String()); err != nil {
		return nil, cannotSign(fmt.Errorf("the parent cannot sign an issuer with path length %d: %w", terms.PathLen, err))
	}
	terms.TTL = IssuerLifetime(doc.Of(s.domain), who, terms.TTL)
	cert, err := signer.SignSubordinate(ctx, pub, terms, who)
	if err != nil {
		return nil, err
	}
	err = s.authority.ChangeQuietly(ctx, func(next *document.Document) error {
		// The root may have been replaced, or the caller forgotten, while the issuer was signed.
		if current, err := s.signingRoot(next, id); err != nil || current.ID != root.ID {
			return cmp.Or(err, fmt.Errorf("root %s no longer signs", root.ID))
		}
		state := next.State(s.domain)
		if err := CheckAllowed(state, who); err != nil {
			return err
		}
		follows := id != ""
		changed, recorded := RecordIssuer(state, who, cert, follows, time.Now())
		if !recorded {
			given := document.DownstreamIssuers{To: who.SPIFFEID, Root: root.ID, Until: cert.NotAfter}
			state.DownstreamIssuers, changed = document.RecordDownstream(state.DownstreamIssuers, given, time.Now())
		}
		if !changed {
			return replica.ErrUnchanged
		}
		return nil
	})
	if err != nil {
		return nil, fmt.Errorf("%w: cannot record the issuer in the authority document: %w", ca.ErrNotReady, err)
	}
	// The root lets the downstream server show a new one to its admin.
	path := signer.Path()
	return slices.Concat([]*x509.Certificate{cert}, signer.Chain(), path[len(path)-1:]), nil
}

// cannotSign returns the denial for a request that this CA cannot sign an issuer for.
func cannotSign(err error) *csr.Denial {
	return &csr.Denial{Code: codes.FailedPrecondition, Reason: csr.ReasonNotReady, Detail: err.Error()}
}
