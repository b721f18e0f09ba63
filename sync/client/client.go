package client

import (
	"cmp"
	"context"
	"crypto"
	"crypto/x509"
	"fmt"
	"log/slog"
	"net"
	"sync"
	"sync/atomic"
	"time"

	"google.golang.org/genproto/googleapis/rpc/errdetails"
	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"
	"google.golang.org/protobuf/types/known/durationpb"
	"google.golang.org/protobuf/types/known/timestamppb"

	"github.com/chancery-project/chancery/api/chanceryv1"
	"github.com/chancery-project/chancery/ca/closures"
	"github.com/chancery-project/chancery/ca/pkcs10"
	"github.com/chancery-project/chancery/internal/notify"
	"github.com/chancery-project/chancery/trust"
	"github.com/chancery-project/chancery/trust/pki"
)

// bufferSize is for reads and writes. Connections carry little data, so gRPC's 64 kB would be wasted.
const bufferSize = 4 << 10

// window is the static flow-control window. gRPC's dynamic window sends a ping with nearly every message, which doubles
// the work of a server with thousands of agents.
const window = 256 << 10

// maxIssueResponse has room for the bundle, plain and signed, and a full batch of chains of eight ML-DSA-87
// certificates.
const maxIssueResponse = 2*trust.MaxSignedBundle + maxGathered*(64<<10)

// Config names the servers and the client's credentials.
type Config struct {
	Servers     []string                                  // host:port each; resolved for each call
	Domain      trust.Domain                              // the server's, until a bundle names another
	Roots       func() ([]*x509.Certificate, error)       // verify the server; called for each connection
	Token       func(ctx context.Context) (string, error) // called for each request; nil or "" = no token
	Cluster     string                                    // sent as clusterid; empty = not sent
	ID          trust.ID                                  // to request
	TTL         time.Duration                             // to request; 0 = the server's default
	Current     func() *trust.Identity                    // the client certificate; nil result = none
	Logger      *slog.Logger                              // nil = nothing is logged
	Metrics     *Metrics                                  // nil = nothing is counted
	PinnedTrust *PinnedTrust                              // pinned trust state; nil = memory only
	Federation  *Federation                               // federated bundles; nil = ignored
	Closures    *closures.Tracker                         // the connections to close; nil = ignored
	Naming      *NamingTable                              // secure naming; nil = no subscriptions
	Extensions  []Resource                                // further resources, applied after naming
	JWT         JWTBundles                                // JWT keys; nil = no subscription
	Agent       []byte                                    // 16-byte ID of the consumer table; nil = none
	RootsAt     string                                    // names the source of Roots in messages
	Resolver    *net.Resolver                             // resolves Servers; nil = net.DefaultResolver

	// KeyTypes are the types of key that the caller generates when a refusal names one; see Refused.KeyType. If it is
	// empty, the server certifies the caller's key or refuses it.
	KeyTypes []string

	// Dial connects to a server's IP address and port, unless a proxy is used. nil = TCP.
	Dial func(ctx context.Context, address string) (net.Conn, error)

	behind time.Duration // how long Sync stays with a stale server; 0 = behindTime
}

// Client requests certificates. It is safe for concurrent use.
type Client struct {
	config  Config
	servers Servers
	active  ActiveConnection
	batches batchQueue
	jwt     jwtCalls

	uncovered  notify.Signal // an SVID has arrived whose issuer has no CRL yet, so Sync should reconnect now
	journaling atomic.Bool   // the latest report asks a server to journal SVIDs

	mu          sync.Mutex               // guards all below
	last        *trust.Bundle            // the newest roots with their CRLs; nil before the first
	fetched     time.Time                // when a bundle was last fetched from an unverified server
	noneSynced  time.Time                // when a call last found only cut-off replicas
	idle        *idleConnection          // nil for none
	checkpoints logs                     // the latest seen of each issuance log
	mark        *chanceryv1.DocumentMark // the highest high-water mark that a server has sent
	era         context.Context          // in which the last stream began; an era ends when the bundle key is overruled
}

// New returns a client.
func New(c Config) *Client {
	c.Logger = cmp.Or(c.Logger, slog.New(slog.DiscardHandler))
	if c.Metrics == nil {
		c.Metrics = NewMetrics(nil)
	}
	if c.PinnedTrust == nil {
		c.PinnedTrust = OpenPinnedTrust(PinnedTrustConfig{Domain: c.Domain, Logger: c.Logger})
	}
	return &Client{
		config: c, last: c.PinnedTrust.Bundle(), era: c.PinnedTrust.currentEra(),
		servers: Servers{Names: c.Servers, Resolver: c.Resolver, known: addressBook{logger: c.Logger}},
	}
}

// Refused is the server's refusal of a request.
type Refused struct {
	Code    codes.Code
	Reason  string
	Message string
	After   time.Duration // retry hint; 0 = none

	keyType string
}

// KeyType returns the type of key with which the request may succeed at once, or "".
func (r *Refused) KeyType() string { return r.keyType }

// Error implements error.
func (r *Refused) Error() string {
	return fmt.Sprintf("refused by the server: %s (%s, %s)", r.Message, r.Reason, r.Code)
}

// RetryAfter returns how long the server asked to wait.
func (r *Refused) RetryAfter() time.Duration { return r.After }

// Transient reports whether the server was busy or not ready, so that the same request may succeed shortly.
func (r *Refused) Transient() bool {
	return r.Code == codes.ResourceExhausted || r.Code == codes.Unavailable
}

// Issue requests a certificate for the key. It returns the chain, leaf first and not yet verified, and the bundle.
func (c *Client) Issue(ctx context.Context, key crypto.Signer) ([]*x509.Certificate, *trust.Bundle, error) {
	ctx, who, err := c.withCredentials(ctx)
	if err != nil {
		return nil, nil, err
	}
	req, err := c.request(c.config.ID, key, who.own)
	if err != nil {
		return nil, nil, err
	}
	var chain []*x509.Certificate
	var bundle *trust.Bundle
	do := func(ctx context.Context, conn *grpc.ClientConn, t attempt) error {
		resp, err := c.call(ctx, conn, t, req)
		if err != nil {
			return err
		}
		chain, bundle, err = c.read(resp, 0)
		return err
	}
	// Try the Sync stream's connection if the server asked for this renewal. final means that no other can help.
	final := false
	if s := c.streamConnection(who); s != nil {
		final, err = c.callOverStream(ctx, s, do)
	}
	if !final {
		err = c.askAll(ctx, who.own, do)
	}
	if err != nil {
		return nil, nil, err
	}
	return chain, bundle, nil
}

// valid returns the current SVID, unless it has expired or is not yet valid.
func (c *Client) valid() *trust.Identity {
	if c.config.Current == nil {
		return nil
	}
	if own := c.config.Current(); own != nil && pki.Current(own.Leaf(), time.Now()) {
		return own
	}
	return nil
}

// token returns the token to send. An expired token is sent too, because a server accepts it during an API server
// outage. If the token is missing or rejected, the server uses the SVID.
func (c *Client) token(ctx context.Context, haveSVID bool) (string, error) {
	if c.config.Token == nil {
		return "", nil
	}
	token, err := c.config.Token(ctx)
	if !haveSVID {
		return token, err
	}
	if err != nil {
		token = ""
	}
	if why := cmp.Or(err, expiryError(token)); why != nil {
		// The server will require a token eventually, so warn early.
		c.config.Logger.Warn("no valid token; authenticating by client certificate while the server allows it",
			"spiffe_id", c.config.ID.String(), "reason", why.Error())
	}
	return token, nil
}

// request builds a request. replaces is the SVID that it renews, or nil.
func (c *Client) request(
	id trust.ID, key crypto.Signer, replaces *trust.Identity,
) (*chanceryv1.CertificateRequest, error) {
	der, err := pkcs10.Create(key, id.String())
	if err != nil {
		return nil, fmt.Errorf("creating CSR: %w", err)
	}
	req := &chanceryv1.CertificateRequest{Csr: der, SpiffeId: id.String(), KeyTypes: c.config.KeyTypes}
	if c.config.TTL > 0 {
		req.Lifetime = durationpb.New(c.config.TTL)
	}
	if replaces != nil {
		req.ReplacesUntil = timestamppb.New(replaces.NotAfter())
		req.ReplacesIssuer = replaces.Leaf().AuthorityKeyId
	}
	return req, nil
}

// call sends requests to one server. The response has one result for each.
func (c *Client) call(
	ctx context.Context, conn *grpc.ClientConn, t attempt, requests ...*chanceryv1.CertificateRequest,
) (*chanceryv1.IssueResponse, error) {
	return c.send(ctx, conn, t, &chanceryv1.IssueRequest{Requests: requests, Agent: c.config.Agent})
}

// send makes the call Issue, which the server handles in Service.issueBatch, in csr/native.go.
func (c *Client) send(
	ctx context.Context, conn *grpc.ClientConn, t attempt, r *chanceryv1.IssueRequest,
) (*chanceryv1.IssueResponse, error) {
	ctx, cancel := t.answer(ctx)
	defer cancel()
	known := c.seen()
	resp, err := chanceryv1.NewIssuanceClient(conn).Issue(ctx, r, grpc.MaxCallRecvMsgSize(maxIssueResponse))
	if err != nil {
		return nil, refusedBy(err)
	}
	c.seeCheckpoints(resp.GetCheckpoints(), known)
	if n := len(resp.GetResults()); n != len(r.GetRequests()) {
		return nil, fmt.Errorf("the server returned %d results; expected %d", n, len(r.GetRequests()))
	}
	return resp, nil
}

// read returns the chain of the i-th result and its bundle, if the pinned trust state accepts the roots that came with
// it. Unless the bundle is older, it also becomes c.last. It inherits the last bundle's CRLs, except from an earlier
// epoch, that is, under an earlier bundle key.
func (c *Client) read(resp *chanceryv1.IssueResponse, i int) ([]*x509.Certificate, *trust.Bundle, error) {
	result := resp.GetResults()[i]
	if r := result.GetRefusal(); r != nil {
		return nil, nil, refusedOf(r)
	}
	chain, err := ParseCertificates(result.GetCertificate().GetChain())
	if err != nil {
		return nil, nil, fmt.Errorf("reading certificate: %w", err)
	}
	bundle, err := c.config.PinnedTrust.TakeAnswer(chain, resp.GetBundle(), resp.GetSignedBundle())
	if err != nil {
		return nil, nil, err
	}
	c.mu.Lock()
	defer c.mu.Unlock()
	var crls, forFiles *trust.CRLs // only Sync brings them
	first := c.last == nil || c.last.Epoch() < bundle.Epoch()
	if !first {
		crls = c.last.CRLs()
		forFiles = c.last.FileCRLs()
	}
	if !crls.Empty() && crls.Covers(chain[0], time.Now()) != nil {
		c.uncovered.Notify()
	}
	// Without a pinned key, bundles are unsigned, so the latest answer is used whatever its generation.
	noOlder := first || (bundle.Epoch() == c.last.Epoch() && bundle.Generation() >= c.last.Generation())
	if noOlder || !c.config.PinnedTrust.Pinned() {
		c.last = bundle.WithCRLs(crls).WithFileCRLs(forFiles)
	}
	return chain, bundle, nil
}

// refusedOf converts the refusal of one request of a batch.
func refusedOf(r *chanceryv1.Refusal) *Refused {
	return &Refused{
		codes.Code(r.GetCode()), r.GetReason(), r.GetMessage(), r.GetRetryAfter().AsDuration(), r.GetKeyType(),
	}
}

// refusedBy converts a status with a reason into a Refused.
func refusedBy(err error) error {
	st, ok := status.FromError(err)
	if !ok {
		return err
	}
	r := &Refused{Code: st.Code(), Message: st.Message()}
	for _, d := range st.Details() {
		switch d := d.(type) {
		case *errdetails.ErrorInfo:
			r.Reason = d.GetReason()
		case *errdetails.RetryInfo:
			r.After = d.GetRetryDelay().AsDuration()
		}
	}
	if r.Reason == "" { // a transport error, not a denial
		return fmt.Errorf("calling the server: %w", err)
	}
	return r
}
