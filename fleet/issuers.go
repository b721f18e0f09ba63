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

// Services returns the gRPC service that signs issuers for downstream servers, and the stream by which they follow this
// one. It fails if there are grants that this server cannot sign for, unless a rotation has caused that: each request
// then fails.
func Services(
	service *csr.Service, td trust.Domain, a *authority.Manager, grants map[trust.ID]csr.DownstreamGrant,
	followed *Service,
) ([]*grpc.ServiceDesc, error) {
	state := a.Document().Of(td)
	neverRotated := state.Rotation == nil && len(state.Past) == 0
	if err := followed.CheckSigner(); err != nil && len(grants) > 0 && neverRotated {
		return nil, fmt.Errorf("issuers: %w", err)
	}
	of := map[trust.ID]csr.DownstreamGrant{}
	for id, g := range grants { // as the config names the trust domain
		of[id.WithDomain(td)] = g
	}
	c := csr.DownstreamConfig{Domain: td, Grants: of, Signer: issuerSigner{td, a}, Joined: followed}
	return []*grpc.ServiceDesc{csr.DownstreamService(service, c), csr.FollowService(service, c, followed.Follow)}, nil
}

// issuerSigner signs issuers for downstream servers. Each is recorded in the authority document before it is returned,
// so that no replica retires its root, even months later.
type issuerSigner struct {
	domain    trust.Domain
	authority *authority.Manager
}

// DomainOf implements csr.IssuerSigner.
func (s issuerSigner) DomainOf(id string) (trust.Domain, error) {
	doc := s.authority.Document()
	current := doc.CurrentDomain(s.domain)
	if id == "" { // the server does not follow this one
		return current, nil
	}
	root, err := s.signingRoot(doc, id)
	if err != nil {
		return trust.Domain{}, cannotSign(err)
	}
	return root.DomainOf(current), nil
}

// signingRoot returns the root with an ID, or the active one for "", if it may sign for a downstream server. A server
// that follows this one also gets an issuer under the new root of a rotation, which its own gates hold back.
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
		root = doc.Of(s.domain).Get(document.KindRoot, id)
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

// SignIssuer implements csr.IssuerSigner.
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
	above, err := s.authority.ClusterSigner(ctx, doc, root)
	if err != nil { // such as an outage of the key store, which another replica may still reach
		return nil, fmt.Errorf("%w: %w", ca.ErrNotReady, err)
	}
	if err := pki.CheckPathLength(above.Path(), 1+terms.PathLen, above.Domain().String()); err != nil {
		return nil, cannotSign(fmt.Errorf("the parent cannot sign an issuer with path length %d: %w", terms.PathLen, err))
	}
	terms.TTL = IssuerLifetime(doc.Of(s.domain), who, terms.TTL)
	cert, err := above.SignSubordinate(ctx, pub, terms, who)
	if err != nil {
		return nil, err
	}
	err = s.authority.ChangeQuietly(ctx, func(next *document.Document) error {
		if now, err := s.signingRoot(next, id); err != nil || now.ID != root.ID {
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
	path := above.Path()
	return slices.Concat([]*x509.Certificate{cert}, above.Chain(), path[len(path)-1:]), nil
}

func cannotSign(err error) *csr.Denial {
	return &csr.Denial{Code: codes.FailedPrecondition, Reason: csr.ReasonNotReady, Detail: err.Error()}
}
