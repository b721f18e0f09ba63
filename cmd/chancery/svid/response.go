package svid

import (
	"context"
	"crypto/x509"
	"fmt"
	"math"
	"slices"
	"strings"
	"time"

	"github.com/spiffe/go-spiffe/v2/proto/spiffe/workload"
	"github.com/spiffe/go-spiffe/v2/svid/x509svid"
	"github.com/spiffe/go-spiffe/v2/workloadapi"
	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	"github.com/chancery-project/chancery/admin/cli"
	"github.com/chancery-project/chancery/api/delivery"
	"github.com/chancery-project/chancery/internal/collect"
)

// ackTimeout bounds an acknowledgment.
const ackTimeout = 5 * time.Second

// response is one FetchX509SVID response.
type response struct {
	*workloadapi.X509Context
	extras
}

// extras is the part of a response that go-spiffe's types lack, so an interceptor takes it from the message. The
// client delivers each response before it reads the next, so the latest extras match the delivered one.
type extras struct {
	crls    [][]byte
	details *delivery.DeliveryDetails // nil unless requested, and from agents without the extension
	conn    *grpc.ClientConn
}

// intercept is a stream interceptor that stores the extras of each response in e.
func (e *extras) intercept(ctx context.Context, desc *grpc.StreamDesc, conn *grpc.ClientConn, method string,
	next grpc.Streamer, opts ...grpc.CallOption) (grpc.ClientStream, error) {
	stream, err := next(ctx, desc, conn, method, opts...)
	return &extrasStream{stream, conn, e}, err
}

type extrasStream struct {
	grpc.ClientStream
	conn   *grpc.ClientConn
	latest *extras
}

// RecvMsg implements grpc.ClientStream.
func (s *extrasStream) RecvMsg(m any) error {
	err := s.ClientStream.RecvMsg(m)
	if r, ok := m.(*workload.X509SVIDResponse); ok && err == nil {
		*s.latest = extras{r.GetCrl(), delivery.DetailsOf(r), s.conn}
	}
	return err
}

// fileCRLs returns the CRLs of the issuers, and then those of the roots.
func (e extras) fileCRLs() [][]byte { return slices.Concat(e.crls, e.details.GetRootCrls()) }

func (e extras) parseCRLs() ([]*x509.RevocationList, error) {
	all, err := collect.TryMap(e.crls, x509.ParseRevocationList)
	return all, cli.Prefix("parsing a CRL in the agent's response", err)
}

// acknowledge tells the agent that the response is in use, or why it is not.
func (e extras) acknowledge(ctx context.Context, request *delivery.AcknowledgeRequest) error {
	if e.details == nil {
		return nil
	}
	request.Receipt = e.details.GetReceipt()
	ctx, cancel := context.WithTimeout(ctx, ackTimeout)
	defer cancel()
	_, err := delivery.NewDeliveryClient(e.conn).Acknowledge(ctx, request)
	if err == nil || status.Code(err) == codes.NotFound { // a newer response or stream replaces this one
		return nil
	}
	return fmt.Errorf("acknowledging the update to the agent, whose rotations wait for that: %w", err)
}

// announceReload tells the agent how long the acknowledgment may take. An agent that misses this only warns sooner.
func (e extras) announceReload(ctx context.Context, timeout time.Duration) {
	if e.details == nil {
		return
	}
	ctx, cancel := context.WithTimeout(ctx, ackTimeout)
	defer cancel()
	request := &delivery.ReloadingRequest{TimeoutSeconds: uint32(min(math.Ceil(timeout.Seconds()), math.MaxUint32))}
	_, _ = delivery.NewDeliveryClient(e.conn).Reloading(ctx, request)
}

// isLocal reports whether a trust domain is one of the CA's own, of which a migration has two.
func (e extras) isLocal(domain string) bool {
	return slices.Contains(e.details.GetLocalDomains(), domain)
}

// choose keeps only the first SVID with this ID and hint, if either is set. An ID may be only a path. One in any of the
// CA's trust domains also matches in the others, so that it survives a migration.
func (r response) choose(id, hint string) (response, error) {
	if id == "" && hint == "" {
		return r, nil
	}
	domain, path, _ := strings.Cut(strings.TrimPrefix(id, "spiffe://"), "/")
	var offered []string
	for _, s := range r.SVIDs {
		has := s.ID.TrustDomain().Name()
		sameDomain := domain == "" || domain == has || (r.isLocal(domain) && r.isLocal(has))
		if (id == "" || (sameDomain && s.ID.Path() == "/"+path)) && (hint == "" || hint == s.Hint) {
			return r.with(s), nil
		}
		offered = append(offered, fmt.Sprintf("%s (hint %q)", s.ID, s.Hint))
	}
	var asked []string
	if id != "" {
		asked = append(asked, fmt.Sprintf("--id %q", id))
	}
	if hint != "" {
		asked = append(asked, fmt.Sprintf("--hint %q", hint))
	}
	return r, fmt.Errorf("no identity matches %s; it was withdrawn or never registered. The agent offers %s",
		strings.Join(asked, " and "), strings.Join(offered, ", "))
}

// roots returns the roots of the default SVID's trust domain and of the other side of a migration. Federated roots are
// added only on request: in a flat pool, they could issue certificates for any trust domain.
func (r response) roots(federated bool) []*x509.Certificate {
	var out []*x509.Certificate
	for _, b := range r.Bundles.Bundles() { // sorted by trust domain
		if federated || b.TrustDomain() == r.DefaultSVID().ID.TrustDomain() || r.isLocal(b.TrustDomain().Name()) {
			for _, root := range b.X509Authorities() {
				if !slices.ContainsFunc(out, root.Equal) {
					out = append(out, root)
				}
			}
		}
	}
	return out
}

// with returns the response with other SVIDs. The first is the default one.
func (r response) with(svids ...*x509svid.SVID) response {
	return response{&workloadapi.X509Context{SVIDs: svids, Bundles: r.Bundles}, r.extras}
}
