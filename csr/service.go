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
	"github.com/chancery-project/chancery/csr/signing"
	"github.com/chancery-project/chancery/sync/hub"
	"github.com/chancery-project/chancery/trust"
)

// Authority supplies the issuers. *authority.Signing implements it.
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

// Service answers certificate requests. It only joins its parts. Its methods are safe for concurrent use.
type Service struct {
	// The steps of an issuance, in their order; see issue.go.
	issuers       *issuerSource
	authenticator *authenticator
	admitter      *admitter
	authorizer    *authorizer
	pipeline      signing.Pipeline
	recorder      *recorder

	// What the steps share with the other APIs.
	clusters clusterSet
	validity *validity
	grantor  *grantor
	outcomes *outcomeLog
	router   *router
	jwts     jwtSigner

	// What NewServer serves.
	istio     *istioAPI
	native    *nativeAPI
	streams   *checkedStreams
	listeners *listenerConfig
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
	s := newSteps(&c)
	addAPIs(s, &c)
	c.Agents.Reissuer.SetAdmissionRate(c.Admission.Global.PerSecond)
	live := &liveness{clusters: s.clusters, distributor: c.Distributor, machines: c.Machines}
	ledger := c.Agents.Ledger()
	ledger.Liveness.WatchPods(live.running)
	ledger.Exclusions.WatchExclusions(live.excluded)
	ledger.Liveness.WatchNodes(live)
	return s, nil
}

// newSteps returns a service with the parts that issue.
func newSteps(c *Config) *Service {
	s := &Service{
		issuers:  &issuerSource{authority: c.Authority, ledger: c.Agents.Ledger()},
		pipeline: signing.Pipeline{Agents: c.Agents, Sampler: c.Sampler},
		recorder: &recorder{clusters: c.Clusters, logger: c.Logger, observer: c.Observer},
		clusters: c.Clusters,
		validity: &validity{authority: c.Authority, distributor: c.Distributor, machines: c.Machines},
		outcomes: newOutcomeLog(c),
		jwts:     jwtSigner{log: c.Log, revocations: c.Distributor},
	}
	s.authenticator = &authenticator{
		authority: c.Authority, clusters: s.clusters, machines: c.Machines, validity: s.validity, agents: c.Agents,
		outcomes: s.outcomes,
	}
	s.admitter = &admitter{
		admission: admission.New(c.Admission), authority: c.Authority, agents: c.Agents, clusters: s.clusters,
		validity: s.validity, panics: panicGuard{c.Metrics, c.Logger},
	}
	s.grantor = &grantor{clusters: s.clusters, registrations: c.Registrations, validity: s.validity}
	s.authorizer = &authorizer{
		grantor: s.grantor, validity: s.validity, issuers: s.issuers, clusters: s.clusters, outcomes: s.outcomes,
		aliases: c.Aliases, profile: c.Profile, names: c.Names, derivesNames: c.DerivesNames,
	}
	if c.Profile != nil {
		s.authorizer.machineProfile = c.Profile.ForMachines()
	}
	return s
}

// addAPIs gives a service the parts that serve gRPC.
func addAPIs(s *Service, c *Config) {
	s.router = &router{
		clusters: s.clusters, agents: c.Agents, authenticator: s.authenticator, maxAge: c.MaxConnectionAge,
	}
	s.istio = &istioAPI{issue: s.issue, outcomes: s.outcomes}
	s.native = &nativeAPI{
		issue: s.issue, router: s.router, outcomes: s.outcomes, distributor: c.Distributor, bundles: c.Bundles,
		sync: &syncAPI{
			agents: c.Agents, router: s.router, authenticator: s.authenticator, validity: s.validity,
			outcomes: s.outcomes, clusters: s.clusters, registrations: c.Registrations, names: c.Names,
		},
	}
	s.streams = &checkedStreams{
		authenticator: s.authenticator, validity: s.validity, clusters: s.clusters, router: s.router,
		outcomes: s.outcomes,
	}
	s.listeners = &listenerConfig{
		maxAge: c.MaxConnectionAge, drainDelay: c.DrainDelay, minTLS: c.MinTLSVersion, oldRoot: c.OldRoot,
		distributor: c.Distributor, ledger: c.Agents.Ledger(), observer: c.Observer, metrics: c.Metrics,
		logger: c.Logger, panics: panicGuard{c.Metrics, c.Logger},
	}
}
