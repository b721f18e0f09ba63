package server

import (
	"context"
	"log/slog"

	"github.com/prometheus/client_golang/prometheus"
	"google.golang.org/grpc"

	"github.com/chancery-project/chancery/admin/access"
	"github.com/chancery-project/chancery/bundle/namingserver"
	"github.com/chancery-project/chancery/ca/authority"
	"github.com/chancery-project/chancery/csr"
	"github.com/chancery-project/chancery/csr/clusters"
	"github.com/chancery-project/chancery/health"
	"github.com/chancery-project/chancery/health/enforcement"
	"github.com/chancery-project/chancery/kube/events"
	"github.com/chancery-project/chancery/rotate/planner"
	"github.com/chancery-project/chancery/rotate/restarts"
	"github.com/chancery-project/chancery/rotate/servercert"
	"github.com/chancery-project/chancery/server/adminapi"
	"github.com/chancery-project/chancery/server/adminapi/scope"
	"github.com/chancery-project/chancery/sync/hub"
	"github.com/chancery-project/chancery/trust"
	"github.com/chancery-project/chancery/trust/endorsement"
)

// OpenEnv has the parts of a server that exist before agents can be served.
type OpenEnv struct {
	Domain      trust.Domain // the name of the trust domain lineage
	Aliases     []trust.Domain
	Federated   func() []trust.Domain // as of the last reload
	Authority   *authority.Manager
	Certificate *servercert.Manager // the server's own
	Clusters    []*clusters.Cluster
	// Authenticators has each cluster's verifier of tokens, by name.
	Authenticators map[string]csr.ClusterConfig
	Naming         *namingserver.Controller // nil if secure naming is not configured
	Restarts       restarts.Settings        // where the servers may evict pods
	RecordRead     access.RecordReadFunc
	Logger         *slog.Logger
	Metrics        *prometheus.Registry
}

// Hooks are the places at which the CA's components call open extensions.
type Hooks struct {
	// Sync has the resources that agents get besides the CA's.
	Sync []hub.Extension
	// NamingChanged is told the services whose identities have changed.
	NamingChanged []func(services ...string)
	// Events returns the source of the Kubernetes Events for a cluster.
	Events []func(cluster string) func() []events.Notice
	// NeedsCluster returns why the server must not become ready before a cluster has synced, or nil.
	NeedsCluster []func(cluster string) error

	// MigrationBreaks describes what cannot follow a migration to a trust domain.
	MigrationBreaks []func(to trust.Domain) []string
	// FormerUses returns what still refers to the trust domain that a migration leaves.
	FormerUses []func(from trust.Domain) []planner.Use
	// Linkerd lists, for rotations, the proxies that read their roots only once. Optional.
	Linkerd planner.Linkerd

	// Health adds to the state that the status reports, and Checks to its findings.
	Health []func(*health.State)
	Checks map[CheckPlace][]health.Check
	// InvalidFiles returns the files that cannot be used.
	InvalidFiles []func() []InvalidFile

	// PodNotices and PodPolicies are Notices and Policies of inspection.Config. Optional.
	PodNotices  func(cluster, namespace, pod string) []enforcement.Notice
	PodPolicies func(a hub.Agent, namespace, pod string) (generation uint64, problem string)

	// Serve is called once the issuance service exists.
	Serve []func(ServeEnv, *Services) error
}

// CheckPlace is a place among the CA's checks. The status lists findings of equal severity in the order of the checks.
type CheckPlace int

// The places, in order.
const (
	AfterPublishing CheckPlace = iota
	AfterNaming
	AfterClusters
	AfterSources
	AfterBlankKeys
)

// AddChecks adds checks at a place.
func (h *Hooks) AddChecks(at CheckPlace, checks ...health.Check) {
	if h.Checks == nil {
		h.Checks = map[CheckPlace][]health.Check{}
	}
	h.Checks[at] = append(h.Checks[at], checks...)
}

// ServeEnv has the further parts of a server that the services of an extension need.
type ServeEnv struct {
	Issuance *csr.Service
	Endorse  endorsement.Func
}

// Services is what the extensions serve and run.
type Services struct {
	// Issuance has further gRPC services of the issuance port.
	Issuance []*grpc.ServiceDesc
	// Admin has further services of the admin API, with their implementations.
	Admin map[*grpc.ServiceDesc]any
	// Policies answers the RPCs about policies, which are part of chancery.v1.Admin. Optional.
	Policies adminapi.Policies
	// ScopeRules has the further RPCs that scoped admins may call, by full method name.
	ScopeRules map[string]scope.Rule

	Listeners []Listener
	// Components run until the server has answered its last request.
	Components []Component
	// Frontends serve clients. They are canceled as soon as the server begins to stop, and it waits for them.
	Frontends []Component
}

// Component runs until its context is canceled. An error stops the server.
type Component func(context.Context) error

// Listener is a component's TCP address.
type Listener interface {
	Listen() error
	AddrLine() string // for the address file
	Close()
}
