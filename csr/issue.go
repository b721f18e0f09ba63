package csr

import (
	"context"
	"crypto/x509"
	"encoding/hex"
	"errors"
	"fmt"
	"log/slog"
	"net"
	"sync/atomic"
	"time"

	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	"github.com/chancery-project/chancery/ca"
	"github.com/chancery-project/chancery/ca/audit"
	"github.com/chancery-project/chancery/ca/authority"
	"github.com/chancery-project/chancery/ca/revocation"
	"github.com/chancery-project/chancery/csr/admission"
	"github.com/chancery-project/chancery/csr/agents"
	"github.com/chancery-project/chancery/csr/answers"
	"github.com/chancery-project/chancery/csr/evidence"
	"github.com/chancery-project/chancery/csr/internal/refusals"
	"github.com/chancery-project/chancery/internal/lib/text"
	"github.com/chancery-project/chancery/trust"
)

// Config configures a Service.
type Config struct {
	Domain trust.Domain
	// the current trust domain of token callers, which a migration changes; nil means Domain
	Present func() trust.Domain
	// Issuers returns the active issuers; an error means not ready. Issuer is the alternative for a single trust
	// domain. Set exactly one of them.
	Issuers   func() (*authority.Pair, error)
	Issuer    func() (*ca.Issuer, error)
	Aliases   []trust.Domain           // accepted as this trust domain in a request's names, but never issued
	Profile   *ca.Profile              // of workload certificates
	Clusters  map[string]ClusterConfig // by name, as in the metadata clusterid
	Admission admission.Config
	Log       *audit.Log
	Sampler   *ca.Sampler
	Logger    *slog.Logger
	Metrics   *Metrics
	// Revocations returns the current revocations. Optional.
	Revocations func() *revocation.Set
	Agents      *agents.Hub     // serves Sync; nil means a hub that sends nothing
	Checkpoints func() []string // of the issuance logs, for native responses; optional
	// Bundles supplies the signed bundles for GetBundle and native responses. Optional.
	Bundles *answers.Bundles
	// Tainted reports whether the key of a root or an issuer is tainted. Optional.
	Tainted func(*x509.Certificate) bool
	// OwnIssuer reports whether a certificate has the key of one of this CA's issuers, which alone issue SVIDs that
	// authenticate callers. If it is nil, any issuer under the roots counts.
	OwnIssuer func(*x509.Certificate) bool
	// Endorse returns the bundle key's endorsement of the server's certificate, for clients that ask for it. Optional.
	Endorse func(*x509.Certificate) []byte
	// MaxConnectionAge is the age, within 10%, at which a caller is asked to reconnect. Sync streams close earlier. 0
	// means agents.DefaultMaxAge.
	MaxConnectionAge time.Duration
	// DrainDelay is how long a stopping server keeps serving while it reports not ready, so that load balancers can
	// notice.
	DrainDelay time.Duration
	// Outgoing returns the server's certificate under a root that is being replaced, or nil if there is none. Optional.
	Outgoing func() *trust.Identity
	// MinTLSVersion is a version constant of crypto/tls. 0 means TLS 1.3.
	MinTLSVersion uint16
	// Registrations authorizes the requests of machines. Optional.
	Registrations Registrations
	// Machines authenticates machines outside Kubernetes. With it, Clusters may be empty. Optional.
	Machines Machines
	// Observer is told of refusals, and of certificates for agents. Optional.
	Observer Observer
	// Names decides on DNS names and common names. Without it, none are issued.
	Names Names
	// DerivesNames reports whether an SVID without a chosen common name gets one that is derived from its ID. Optional.
	DerivesNames func() bool
}

// Service answers certificate requests. Its methods are safe for concurrent use.
type Service struct {
	present   func() trust.Domain
	issuers   func() (*authority.Pair, error)
	aliases   []trust.Domain
	profile   *ca.Profile
	clusters  map[string]ClusterConfig
	machines  Machines // may be nil
	admission *admission.Admission
	log       *audit.Log
	sampler   *ca.Sampler
	logger    *slog.Logger
	metrics   *Metrics
	denials   refusals.Rate // limits audit records of denials of authenticated callers
	anonymous refusals.Rate // limits those of unauthenticated callers
	unlogged  refusals.Counts
	// Machines that are not enrolled keep asking. They have a slower rate and summary, and so hide no other caller.
	unenrolled       refusals.Rate
	unenrolledCounts refusals.Counts
	faults           refusals.Rate // limits those of server errors
	chains           IssuerCache
	bundles          *answers.Bundles
	tainted          func(*x509.Certificate) bool
	ownIssuer        func(*x509.Certificate) bool   // may be nil
	endorse          func(*x509.Certificate) []byte // may be nil
	revocations      func() *revocation.Set
	agents           *agents.Hub
	ledger           *evidence.Ledger
	checkpoints      func() []string
	maxAge           time.Duration // of connections
	drainDelay       time.Duration
	outgoing         func() *trust.Identity
	minTLS           uint16
	nodes            nodeStreams

	registrations  Registrations
	machineProfile *ca.Profile
	observer       Observer    // may be nil
	names          Names       // may be nil
	derivesNames   func() bool // may be nil
}

// NewService returns a service.
func NewService(c Config) (*Service, error) {
	if len(c.Clusters) == 0 && c.Machines == nil {
		return nil, errors.New("no clusters configured: no caller could authenticate")
	}
	if c.Present == nil {
		c.Present = func() trust.Domain { return c.Domain }
	}
	if c.Issuers == nil {
		c.Issuers = singleIssuer(c.Issuer)
	}
	if c.Revocations == nil {
		c.Revocations = func() *revocation.Set { return nil }
	}
	if c.Checkpoints == nil {
		c.Checkpoints = func() []string { return nil }
	}
	if c.Tainted == nil {
		c.Tainted = func(*x509.Certificate) bool { return false }
	}
	if c.Agents == nil {
		c.Agents = agents.New(agents.Config{})
	}
	if c.MaxConnectionAge <= 0 {
		c.MaxConnectionAge = agents.DefaultMaxAge
	}
	s := &Service{
		maxAge: c.MaxConnectionAge, drainDelay: c.DrainDelay, outgoing: c.Outgoing, minTLS: c.MinTLSVersion,
		revocations: c.Revocations, agents: c.Agents, ledger: c.Agents.Ledger(), checkpoints: c.Checkpoints,
		bundles: c.Bundles, tainted: c.Tainted, machines: c.Machines, observer: c.Observer, names: c.Names,
		ownIssuer: c.OwnIssuer, endorse: c.Endorse, derivesNames: c.DerivesNames,
		present: c.Present, issuers: c.Issuers, aliases: c.Aliases, profile: c.Profile, clusters: c.Clusters,
		admission: admission.New(c.Admission),
		log:       c.Log, sampler: c.Sampler, logger: c.Logger, metrics: c.Metrics,
		denials: refusals.NewRate(time.Second, 1000), faults: refusals.NewRate(time.Second, 1000),
		anonymous:  refusals.NewRate(time.Minute, 100),
		unenrolled: refusals.NewRate(12*time.Minute, 100), unenrolledCounts: refusals.Counts{Hourly: true},
	}
	s.registrations = c.Registrations
	if c.Profile != nil {
		s.machineProfile = c.Profile.ForMachines()
	}
	s.agents.SetAdmissionRate(c.Admission.Global.PerSecond)
	s.ledger.WatchPods(s.running)
	s.ledger.WatchExclusions(s.excluded)
	return s, nil
}

// singleIssuer adapts Config.Issuer to Config.Issuers.
func singleIssuer(issuer func() (*ca.Issuer, error)) func() (*authority.Pair, error) {
	var last atomic.Pointer[authority.Pair]
	return func() (*authority.Pair, error) {
		i, err := issuer()
		if err != nil {
			return nil, err
		}
		p := last.Load()
		if p == nil || p.First.Issuer != i {
			p = authority.SinglePair(i)
			last.Store(p)
		}
		return p, nil
	}
}

// requester describes the caller for the audit log.
func (c caller) requester() audit.Requester {
	return audit.Requester{
		Remote: c.remote, Method: c.Method, SPIFFEID: c.ID.String(), Cluster: c.Cluster, Namespace: c.Namespace,
		ServiceAccount: c.ServiceAccount, Pod: c.PodName, PodUID: c.PodUID, Node: c.Node, CredentialID: c.CredentialID,
	}
}

// nodeKey identifies the caller's node for admission. It includes the cluster, because node names can repeat across
// clusters. It is empty if the node is not known.
func (c caller) nodeKey() string {
	if c.Node == "" {
		return ""
	}
	return c.Cluster + "/" + c.Node
}

// place tells apart the agents of one identity.
func (c caller) place() string {
	place := c.nodeKey() + " " + c.PodUID
	if c.PodUID == "" {
		host, _, _ := net.SplitHostPort(c.remote)
		place += host
	}
	return place
}

// certRequest is one certificate request, from any API.
type certRequest struct {
	csr      []byte // DER
	identity string // empty: the caller's own
	lifetime time.Duration
	api      string
	agent    []byte          // ID of the consumer table that will track the certificate; empty for a client without one
	pod      string          // UID of the pod that a node agent requests it for
	linkerd  *linkerdRequest // replaces csr
	keyTypes []string        // that the client can generate on request
	trial    bool            // it asks for a trial certificate
	replaces []byte          // key identifier of the issuer of the client's current SVID; empty if it is unknown

	registration string // ID of the registration that a machine requests it for
}

// issue authorizes one request of an authenticated caller and signs it with the call's issuer.
func (s *Service) issue(
	ctx context.Context, call *IssuerCall, c caller, a certRequest,
) (*answers.Chains, *ca.Certificate, trust.ID, *Denial) {
	if d := s.admit(ctx, c); d != nil {
		return nil, nil, trust.ID{}, d
	}
	defer s.admission.Release()
	o, d := s.authorize(ctx, call, c, a)
	if d != nil {
		return nil, nil, o.id, d
	}
	token, err := o.issuer.Prepare(o.profile, o.request)
	if err != nil {
		return nil, nil, o.id, refusal(err)
	}
	cert, err := o.issuer.Issue(ctx, token)
	if err != nil {
		return nil, nil, o.id, refusal(err)
	}
	s.issued(ctx, c, o.grant, a, cert)
	return o.by, cert, o.id, nil
}

// order is an authorized request, ready for package ca.
type order struct {
	grant
	issuer  *ca.Issuer
	profile *ca.Profile
	request ca.Request
}

// authorize checks a request and its CSR. The caller holds an admission slot.
func (s *Service) authorize(ctx context.Context, call *IssuerCall, c caller, a certRequest) (o order, d *Denial) {
	o.grant, d = s.identity(ctx, call, c, a)
	if d != nil {
		return order{}, d
	}
	if d := s.stillAllowed(o.id, c); d != nil {
		return o, d
	}
	if d := s.chooseIssuer(ctx, call, a, &o.grant); d != nil {
		return o, d
	}
	id := o.id
	lifetime, d := s.addChoices(ctx, c, a, &o.grant)
	if d != nil {
		return o, d
	}
	if a.trial {
		lifetime = min(s.profile.Lifetime(lifetime), trialTTL)
	}
	o.profile, o.request = s.profile, ca.Request{ID: id, TTL: lifetime, Attestation: o.att, Requester: c.requester()}
	o.request.DeriveName = s.derivesNames != nil && s.derivesNames()
	if a.trial { // an auditor must be able to tell it from a breach of invariant 4
		o.request.Requester.Method += " (trial)"
	}
	if c.Machine != "" || !o.account.IsZero() {
		o.profile = s.machineProfile
	}
	if !o.account.IsZero() { // so that a revocation of the account finds the certificate
		o.request.Requester.User = o.account.Path()
	}
	if l := a.linkerd; l != nil {
		o.profile, o.request.DNSIdentity, o.request.PublicKey = l.profile, l.name, l.csr.PublicKey
		d = checkPossession(l.csr)
	} else {
		o.request.PublicKey, d = parseCSR(a.csr, id, func(name string) bool { return call.Says(name, id, s.aliases) })
		if d == nil {
			d = o.checkKeyType(a.keyTypes)
		}
		if d == nil {
			d = s.addNames(c, &o)
		}
	}
	if d != nil {
		return o, d
	}
	var err error
	o.issuer, err = s.reserve(ctx, o.by.Issuer(), lifetime)
	if err != nil {
		return o, notReady(err)
	}
	return o, nil
}

// issued records a certificate before it is delivered.
func (s *Service) issued(ctx context.Context, c caller, g grant, a certRequest, cert *ca.Certificate) {
	s.sampler.Offer(cert)
	s.agents.Issued(a.api, g.id.String(), cert.NotAfter)
	if a.trial { // no gate may wait for it
		s.logger.Info("issued a trial certificate", "spiffe_id", g.id.String(), "issuer", g.by.Issuer().SKI())
		return
	}
	s.recordIssued(ctx, c, g, a, g.by.Leaf(cert))
}

// reserve announces the certificate's lifetime to the other replicas. If that fails, it returns an issuer that limits
// the lifetime.
func (s *Service) reserve(ctx context.Context, i *ca.Issuer, asked time.Duration) (*ca.Issuer, error) {
	end := time.Now().Add(s.profile.Lifetime(asked) + time.Second) // allows for the time until signing
	if i.NotAfter().Before(end) {
		end = i.NotAfter()
	}
	until, err := s.ledger.Reserve(ctx, end)
	if err == nil && !until.IsZero() {
		i = i.Until(until)
	}
	return i, err
}

// recordIssued tells the ledger who was issued a certificate.
func (s *Service) recordIssued(ctx context.Context, c caller, g grant, a certRequest, leaf evidence.Leaf) {
	if len(a.agent) > 0 {
		s.ledger.ToAgentFrom(c.ID.String(), a.agent, c.attestation.PodHash, c.origin(a.pod != ""), leaf)
		s.observeIssued(c, g, a, leaf)
		return
	}
	if closeIfRetired(ctx, g.by.Issuer().Bundle()) {
		leaf.Generation = 0 // stays behind until it has called on a new connection
	}
	who := c.client(g.id.String(), g.exact)
	who.API, who.CallerPod = a.api, c.pod()
	if a.linkerd != nil {
		who.FixedRoots, who.PodName, leaf.Generation = true, c.PodName, 0 // the response has no roots
	}
	if c.shown != nil {
		who.Shown = hex.EncodeToString(c.shown.SerialNumber.Bytes())
	}
	s.ledger.ToClient(who, leaf)
}

func revoked(id trust.ID) *Denial {
	return &Denial{Code: codes.PermissionDenied, Reason: ReasonRevoked, Detail: fmt.Sprintf(
		"%s is revoked; it gets no certificate until an admin restores it", id)}
}

// refusal maps the errors of package ca.
func refusal(err error) *Denial {
	switch {
	case errors.Is(err, ca.ErrKey):
		return badCSR("%v", err)
	case errors.Is(err, ca.ErrName):
		return notAllowed("%v", err)
	case errors.Is(err, ca.ErrNotReady):
		return notReady(err)
	}
	return &Denial{Code: codes.Internal, Reason: ReasonInternal, Detail: err.Error()}
}

// denied writes a denial to the audit log and the server log. Nothing was signed, so it does not wait for the disk.
// Anyone can cause denials, so their rate is limited and the excess is summarized. Server errors have a separate limit,
// so that unauthenticated callers cannot hide them.
func (s *Service) denied(c caller, asked string, d *Denial) {
	s.recordRefusal(c, asked, d)
	s.observeRefused(c, asked, d)
	bound, level := s.denials, slog.LevelInfo
	summary := &s.unlogged
	if d.Code == codes.Internal || d.Code == codes.Unavailable {
		bound, level = s.faults, slog.LevelError
	} else if c.ID.IsZero() && d.Reason == ReasonMachineUnknown {
		bound = s.unenrolled
		summary = &s.unenrolledCounts
	} else if c.ID.IsZero() {
		bound = s.anonymous
	}
	if !bound.Allow(c.source()) {
		s.metrics.deniedUnlogged.Inc()
		summary.Add(s.log, d.Reason, c.remote)
		return
	}
	who := c.requester()
	err := s.log.Note(audit.Record{
		Event: audit.Denied, SPIFFEID: shorten(asked), Reason: d.Reason, Detail: shorten(d.Detail), Requester: who,
	})
	if err != nil {
		s.logger.Error("refusal not written to the audit log", "reason", err.Error())
	}
	s.logger.Log(context.Background(), level, "certificate request refused", "reason", d.Reason, "detail",
		shorten(d.Detail),
		"remote", who.Remote, "spiffe_id", who.SPIFFEID, "asked", shorten(asked))
}

// shorten bounds text that came from the network before it goes into a log.
func shorten(s string) string { return text.Shorten(s, 500) }

// outcome is the metric label of a result.
func outcome(d *Denial) string {
	if d == nil {
		return "ok"
	}
	return d.Reason
}

// status returns the gRPC status of a denial, with the message, the stable reason and the retry hint.
func (d *Denial) status(message string) error {
	st, err := status.New(d.Code, message).WithDetails(d.details()...)
	if err != nil { // only for code OK, which no denial has
		return status.Error(d.Code, message)
	}
	return st.Err()
}
