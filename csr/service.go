package csr

import (
	"crypto/x509"
	"errors"
	"log/slog"
	"sync/atomic"
	"time"

	"github.com/chancery-project/chancery/ca"
	"github.com/chancery-project/chancery/ca/audit"
	"github.com/chancery-project/chancery/ca/authority"
	"github.com/chancery-project/chancery/ca/revocation"
	"github.com/chancery-project/chancery/csr/admission"
	"github.com/chancery-project/chancery/rotate/evidence"
	"github.com/chancery-project/chancery/sync/hub"
	"github.com/chancery-project/chancery/trust"
)

// Config configures a Service.
type Config struct {
	Domain trust.Domain
	// the current trust domain of token callers, which a migration changes; nil means Domain
	CurrentDomain func() trust.Domain
	// Issuers returns the active issuers; an error means not ready. Issuer is the alternative for a single trust
	// domain. Set exactly one of them. The server passes [authority.Manager.Issuers].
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
	Agents      *hub.Hub        // serves Sync; nil means a hub that sends nothing
	Checkpoints func() []string // of the issuance logs, for native responses; optional
	// Bundles supplies the signed bundles for GetBundle and native responses. Optional.
	Bundles *Bundles
	// Tainted reports whether the key of a root or an issuer is tainted. Optional.
	Tainted func(*x509.Certificate) bool
	// OwnIssuer reports whether a certificate has the key of one of this CA's issuers, which alone issue SVIDs that
	// authenticate callers. If it is nil, any issuer under the roots counts.
	OwnIssuer func(*x509.Certificate) bool
	// Endorse returns the bundle key's endorsement of the server's certificate, for clients that ask for it. Optional.
	Endorse func(*x509.Certificate) []byte
	// MaxConnectionAge is the age, within 10%, at which a caller is asked to reconnect. Sync streams close earlier. 0
	// means hub.DefaultMaxAge.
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
	currentDomain func() trust.Domain
	issuers       func() (*authority.Pair, error)
	aliases       []trust.Domain
	profile       *ca.Profile
	clusters      map[string]ClusterConfig
	machines      Machines // may be nil
	admission     *admission.Admission
	log           *audit.Log
	sampler       *ca.Sampler
	logger        *slog.Logger
	metrics       *Metrics
	denials       RefusalRate // limits audit records of denials of authenticated callers
	anonymous     RefusalRate // limits those of unauthenticated callers
	unlogged      RefusalCounts
	// Machines that are not enrolled keep asking. They have a slower rate and summary, and so hide no other caller.
	unenrolled       RefusalRate
	unenrolledCounts RefusalCounts
	faults           RefusalRate // limits those of server errors
	chains           IssuerCache
	bundles          *Bundles
	tainted          func(*x509.Certificate) bool
	ownIssuer        func(*x509.Certificate) bool   // may be nil
	endorse          func(*x509.Certificate) []byte // may be nil
	revocations      func() *revocation.Set
	agents           *hub.Hub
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
	if c.CurrentDomain == nil {
		c.CurrentDomain = func() trust.Domain { return c.Domain }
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
		c.Agents = hub.New(hub.Config{})
	}
	if c.MaxConnectionAge <= 0 {
		c.MaxConnectionAge = hub.DefaultMaxAge
	}
	s := &Service{
		maxAge: c.MaxConnectionAge, drainDelay: c.DrainDelay, outgoing: c.Outgoing, minTLS: c.MinTLSVersion,
		revocations: c.Revocations, agents: c.Agents, ledger: c.Agents.Ledger(), checkpoints: c.Checkpoints,
		bundles: c.Bundles, tainted: c.Tainted, machines: c.Machines, observer: c.Observer, names: c.Names,
		ownIssuer: c.OwnIssuer, endorse: c.Endorse, derivesNames: c.DerivesNames,
		currentDomain: c.CurrentDomain, issuers: c.Issuers, aliases: c.Aliases, profile: c.Profile, clusters: c.Clusters,
		admission: admission.New(c.Admission),
		log:       c.Log, sampler: c.Sampler, logger: c.Logger, metrics: c.Metrics,
		denials: NewRefusalRate(time.Second, 1000), faults: NewRefusalRate(time.Second, 1000),
		anonymous:  NewRefusalRate(time.Minute, 100),
		unenrolled: NewRefusalRate(12*time.Minute, 100), unenrolledCounts: RefusalCounts{Hourly: true},
	}
	s.registrations = c.Registrations
	if c.Profile != nil {
		s.machineProfile = c.Profile.ForMachines()
	}
	s.agents.SetAdmissionRate(c.Admission.Global.PerSecond)
	s.ledger.WatchPods(s.running)
	s.ledger.WatchExclusions(s.excluded)
	s.ledger.WatchNodes(nodes{s})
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
