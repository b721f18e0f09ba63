package csr

import (
	"context"
	"fmt"
	"strings"
	"time"

	"github.com/linkerd/linkerd2-proxy-api/go/identity"
	"golang.org/x/crypto/cryptobyte"
	cbasn1 "golang.org/x/crypto/cryptobyte/asn1"
	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/types/known/timestamppb"

	"github.com/chancery-project/chancery/ca"
	"github.com/chancery-project/chancery/ca/pkcs10"
	"github.com/chancery-project/chancery/ca/tbs"
	"github.com/chancery-project/chancery/sync/hub"
)

// LinkerdAudience is the audience of the tokens that Linkerd proxies send. Certify accepts no other.
const LinkerdAudience = "identity.l5d.io"

const (
	apiLinkerd = hub.Linkerd
	maxDNSName = 253
	maxLabel   = 63
)

// LinkerdConfig configures the identity service for Linkerd proxies.
type LinkerdConfig struct {
	Cluster string      // verifies the tokens; proxies send no clusterid
	Profile *ca.Profile // see ca.Profile.ForLinkerd
	// Name returns the DNS identity of a service account.
	Name func(namespace, account string) string
}

// LinkerdCluster is a Cluster that can verify the tokens of Linkerd proxies.
type LinkerdCluster interface {
	// AuthenticateLinkerd is like Authenticate, but accepts only tokens for LinkerdAudience.
	AuthenticateLinkerd(ctx context.Context, token string) (Caller, error)
	// ShowsRoots reports whether the roots of the proxy in a pod, given by its PodHash, can be read from the API server.
	// It does not block.
	ShowsRoots(pod []byte) bool
}

// certifier serves io.linkerd.proxy.identity.Identity.
type certifier struct {
	issue    issueFunc
	outcomes *outcomeLog
	config   LinkerdConfig
	tokens   LinkerdCluster
}

func (s *certifier) desc() *grpc.ServiceDesc {
	return &grpc.ServiceDesc{
		ServiceName: identity.Identity_ServiceDesc.ServiceName, Metadata: identity.Identity_ServiceDesc.Metadata,
		HandlerType: (*any)(nil), Streams: []grpc.StreamDesc{method("Certify", s.certify)},
	}
}

// certify signs one CSR. The token is in the message, so it is read first: a slow sender must not count as a
// certificate in progress, which rotations wait for.
func (s *certifier) certify(ctx context.Context, read func(proto.Message) error) (proto.Message, error) {
	call := &linkerdCall{certifier: s}
	if err := read(&call.request); err != nil {
		return nil, err
	}
	start := time.Now()
	b, r, err := s.issue.one(ctx, call)
	if err != nil {
		return nil, err
	}
	c := b.caller
	s.outcomes.count(apiLinkerd, c, r.denial, start)
	if r.denial != nil {
		c.remote = remoteOf(ctx)
		s.outcomes.denied(c, call.request.GetIdentity(), r.denial)
		return nil, linkerdError(c, r.denial, b.issuers != nil)
	}
	return &identity.CertifyResponse{
		LeafCertificate: r.signed.Certificate.DER, ValidUntil: timestamppb.New(r.signed.Certificate.NotAfter),
		IntermediateCertificates: r.order.by.Native(nil)[1:], // without the leaf
	}, nil
}

// linkerdCall is a call of Certify. It is checked in the order of Linkerd's identity service.
type linkerdCall struct {
	*certifier
	request identity.CertifyRequest
	csr     *pkcs10.Request
}

// authenticate checks the form of the request, and then verifies the token in it.
func (call *linkerdCall) authenticate(ctx context.Context, a *authenticator) (_ caller, d *Denial) {
	call.csr, d = parseCertify(&call.request)
	if d != nil {
		return caller{}, d
	}
	cred := callCredentials{token: string(call.request.GetToken()), remote: remoteOf(ctx), certs: peerCertificates(ctx)}
	who, err := call.tokens.AuthenticateLinkerd(ctx, cred.token)
	if err != nil {
		return caller{}, asDenial(err)
	}
	c, d := a.tokenCaller(who, call.config.Cluster, cred)
	if d != nil {
		return caller{}, d
	}
	c.keepConnection(ctx)
	return c, a.validity.notRevoked(c.ID, nil)
}

// requests returns the call's single request, if it names the DNS identity of the token's service account.
func (call *linkerdCall) requests(c caller) ([]certRequest, error) {
	name, d := call.nameOf(c.Caller)
	if d != nil {
		return nil, d
	}
	if asked := call.request.GetIdentity(); name != asked {
		return nil, denied(codes.FailedPrecondition, ReasonIdentity,
			"requested identity did not match provided token: requested=%.253s; found=%s", asked, name)
	}
	request := &linkerdRequest{call.csr, name, call.config.Profile}
	return []certRequest{{api: apiLinkerd, linkerd: request, expiry: c.svidExpiry}}, nil
}

// linkerdRequest is the part of a certRequest that only Certify has.
type linkerdRequest struct {
	csr     *pkcs10.Request // its names are checked, but not its key or signature
	name    string          // the DNS identity, derived from the credential
	profile *ca.Profile
}

// nameOf returns a caller's DNS identity. Peers take the first two labels as the service account and the namespace, so
// the account web.prod, in any namespace, would pass for web in prod.
func (s *certifier) nameOf(c Caller) (string, *Denial) {
	name := s.config.Name(c.Namespace, c.ServiceAccount)
	if strings.Contains(c.ServiceAccount, ".") || len(c.ServiceAccount) > maxLabel || len(name) > maxDNSName {
		return "", &Denial{Code: codes.InvalidArgument, Reason: ReasonIdentity, Detail: fmt.Sprintf(
			"service account %s/%s cannot have a Linkerd identity: its name must be one DNS label, without dots and "+
				"of at most %d characters, and the identity at most %d",
			c.Namespace, c.ServiceAccount, maxLabel, maxDNSName)}
	}
	return name, nil
}

// parseCertify checks the parts of a request that need no credential and no cryptography.
func parseCertify(r *identity.CertifyRequest) (*pkcs10.Request, *Denial) {
	switch {
	case r.GetIdentity() == "":
		return nil, &Denial{Code: codes.InvalidArgument, Reason: ReasonIdentity, Detail: "missing identity"}
	case len(r.GetToken()) == 0:
		return nil, &Denial{Code: codes.InvalidArgument, Reason: ReasonNoCredential, Detail: "missing token"}
	case len(r.GetCertificateSigningRequest()) == 0:
		return nil, badCSR("missing certificate signing request")
	}
	request, d := readCSR(r.GetCertificateSigningRequest())
	if d != nil {
		return nil, d
	}
	if err := onlyDNS(request, r.GetIdentity()); err != nil {
		return nil, &Denial{Code: codes.FailedPrecondition, Reason: ReasonCSRNames, Detail: err.Error()}
	}
	return request, nil
}

var oidCommonName = tbs.Octets([]int{2, 5, 4, 3})

// onlyDNS requires name as the only SAN and, if there is one, as the common name. The rest of the subject is ignored,
// because none of it is copied.
func onlyDNS(r *pkcs10.Request, name string) error {
	for _, a := range r.Subject {
		if string(a.OID) == oidCommonName && len(a.Value) > 0 && string(a.Value) != name {
			return fmt.Errorf("the CSR's common name %.253q is not the requested identity %.253q", a.Value, name)
		}
	}
	der := cryptobyte.String(r.SAN)
	var names, first cryptobyte.String
	// The sequence must have exactly one element: a dNSName, which has tag 2.
	if !der.ReadASN1(&names, cbasn1.SEQUENCE) || !der.Empty() ||
		!names.ReadASN1(&first, cbasn1.Tag(2).ContextSpecific()) || !names.Empty() || string(first) != name {
		return fmt.Errorf("the CSR must have exactly one subject alternative name, the DNS name %.253q", name)
	}
	return nil
}

// linkerdError returns a denial with the status code that Linkerd's identity service uses for it. The reason is in the
// status details.
func linkerdError(c caller, d *Denial, hasIssuer bool) error {
	as := *d
	message := d.message(c)
	switch {
	case d.Reason == ReasonTokenMalformed:
		as.Code = codes.InvalidArgument
	case d.Code == codes.Unauthenticated:
		as.Code = codes.FailedPrecondition
		message = "authentication token could not be authenticated: " + d.Reason
	case d.Code == codes.Unavailable && hasIssuer && c.ID.IsZero(): // the token could not be checked
		as.Code = codes.Internal
	case d.Code == codes.InvalidArgument || d.Code == codes.FailedPrecondition: // describes only the request
		message = d.Detail
	}
	return as.status(message)
}
