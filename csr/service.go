package csr

import (
	"crypto/x509"
	"errors"
	"log/slog"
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

// Authority supplies the issuers. *authority.Manager implements it.
type Authority interface {
	// Issuers returns the active issuers. An error means that the server is not ready.
	Issuers() (*authority.Pair, error)
	// CurrentDomain returns the trust domain of token callers, which a migration changes.
	CurrentDomain() trust.Domain
}

// Distributor knows what the CA tells its clients to trust. *distribute.Distributor implements it.
type Distributor interface {
	revocation.Source
	// Tainted reports whether the key of a root or an issuer is tainted.
	Tainted(*x509.Certificate) bool
	// OwnIssuer reports whether a certificate has the key of one of this CA's issuers, which alone issue SVIDs that
	// authenticate callers.
	OwnIssuer(*x509.Certificate) bool
	// Endorse returns the bundle key's endorsement of the server's certificate, for clients that ask for it.
	Endorse(*x509.Certificate) []byte
	// Checkpoints returns the signed checkpoints of the issuance logs, for native responses.
	Checkpoints() []string
}

// OldRoot has the server's certificate under a root that is being replaced. *servercert.OnDemand implements it.
type OldRoot interface {
	// Outgoing returns that certificate, or nil if there is none.
	Outgoing() *trust.Identity
}

// Config configures a Service.
type Config struct {
	Authority   Authority
	Distributor Distributor
	Aliases     []trust.Domain           // accepted as this trust domain in a request's names, but never issued
	Profile     *ca.Profile              // of workload certificates
	Clusters    map[string]ClusterConfig // by name, as in the metadata clusterid
	Admission   admission.Config
	Log         *audit.Log
	Sampler     *ca.Sampler
	Logger      *slog.Logger
	Metrics     *Metrics
	Agents      *hub.Hub // serves Sync; nil means a hub that sends nothing
	// Bundles supplies the signed bundles for GetBundle and native responses. Optional.
	Bundles *Bundles
	// MaxConnectionAge is the age, within 10%, at which a caller is asked to reconnect. Sync streams close earlier. 0
	// means hub.DefaultMaxAge.
	MaxConnectionAge time.Duration
	// DrainDelay is how long a stopping server keeps serving while it reports not ready, so that load balancers can
	// notice.
	DrainDelay time.Duration
	// OldRoot supplies the server's certificate for clients that may still lack a rotation's new root. Optional.
	OldRoot OldRoot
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
	authority   Authority
	distributor Distributor
	aliases     []trust.Domain
	profile     *ca.Profile
	clusters    map[string]ClusterConfig
	machines    Machines // may be nil
	admission   *admission.Admission
	log         *audit.Log
	sampler     *ca.Sampler
	logger      *slog.Logger
	metrics     *Metrics
	denials     RefusalRate   // limits audit records of denials of authenticated callers
	anonymous   RefusalRate   // limits those of unauthenticated callers
	unlogged    RefusalCounts // summarizes the denials that exceed a limit
	// Machines that are not enrolled keep asking. They have a slower rate and summary, and so hide no other caller.
	unenrolled       RefusalRate
	unenrolledCounts RefusalCounts
	faults           RefusalRate // limits audit records of server errors
	chains           IssuerCache
	bundles          *Bundles
	agents           *hub.Hub         // serves the Sync streams
	ledger           *evidence.Ledger // tracks who holds which certificates, for the gates of rotations
	maxAge           time.Duration    // of connections
	drainDelay       time.Duration
	oldRoot          OldRoot // may be nil
	minTLS           uint16
	nodes            nodeStreams

	registrations  Registrations
	machineProfile *ca.Profile // for machines, and for the registrations of pods
	observer       Observer    // may be nil
	names          Names       // may be nil
	derivesNames   func() bool // may be nil
}

// NewService returns a service.
func NewService(c Config) (*Service, error) {
	if len(c.Clusters) == 0 && c.Machines == nil {
		return nil, errors.New("no clusters configured: no caller could authenticate")
	}
	if c.Agents == nil {
		c.Agents = hub.New(hub.Config{})
	}
	if c.MaxConnectionAge <= 0 {
		c.MaxConnectionAge = hub.DefaultMaxAge
	}
	s := &Service{
		authority: c.Authority, distributor: c.Distributor, agents: c.Agents, ledger: c.Agents.Ledger(),
		maxAge: c.MaxConnectionAge, drainDelay: c.DrainDelay, oldRoot: c.OldRoot, minTLS: c.MinTLSVersion,
		bundles: c.Bundles, machines: c.Machines, registrations: c.Registrations, observer: c.Observer,
		names: c.Names, derivesNames: c.DerivesNames, aliases: c.Aliases, profile: c.Profile, clusters: c.Clusters,
		admission: admission.New(c.Admission),
		log:       c.Log, sampler: c.Sampler, logger: c.Logger, metrics: c.Metrics,
		denials: NewRefusalRate(time.Second, 1000), faults: NewRefusalRate(time.Second, 1000),
		anonymous:  NewRefusalRate(time.Minute, 100),
		unenrolled: NewRefusalRate(12*time.Minute, 100), unenrolledCounts: RefusalCounts{Hourly: true},
	}
	if c.Profile != nil {
		s.machineProfile = c.Profile.ForMachines()
	}
	s.agents.Reissuer.SetAdmissionRate(c.Admission.Global.PerSecond)
	s.ledger.Liveness.WatchPods(s.running)
	s.ledger.Exclusions.WatchExclusions(s.excluded)
	s.ledger.Liveness.WatchNodes(nodes{s})
	return s, nil
}
