package planner

import (
	"context"
	"crypto/x509"
	"time"

	"github.com/chancery-project/chancery/ca"
	"github.com/chancery-project/chancery/ca/authority"
	"github.com/chancery-project/chancery/ca/document"
	"github.com/chancery-project/chancery/ca/document/wait"
	"github.com/chancery-project/chancery/ca/statusrecord"
	"github.com/chancery-project/chancery/rotate/phases"
	"github.com/chancery-project/chancery/trust"
)

// FileCRLs knows the CRLs that agents write to crl.pem.
type FileCRLs interface {
	// Served returns those that they write now. ok is false before the server has published any.
	Served() (crls [][]byte, ok bool)
	// Under returns the served ones that stay once a root is the only one. With pending, it adds those that the admin
	// has supplied, and that cannot be served before that root is trusted.
	Under(root *x509.Certificate, pending bool) [][]byte
}

// Siblings knows about the other CAs under the same roots. Its errors name them.
type Siblings interface {
	// Gate returns the gate siblings, and whether it waits for a sibling that answers and may finish within seconds.
	Gate(own *document.DomainState, now time.Time) (_ phases.Gate, responding bool)
	// CheckRemoval returns an error if they may have certificates under a root.
	CheckRemoval(own *document.DomainState, root string, now time.Time) error
	// CheckReturn returns an error if they no longer trust a root.
	CheckReturn(own *document.DomainState, root string, now time.Time) error
}

// maxNamed bounds the names in a note.
const maxNamed = 5

// Config configures a Planner.
type Config struct {
	Domain        trust.Domain
	Authority     *authority.Manager
	StatusRecords StatusRecords

	Floor time.Duration // how long readers that cannot acknowledge roots need to fetch them
	// Propagation is how long roots published in Kubernetes take to reach pods. It raises Floor, unless the old root
	// is stolen or has a deadline.
	Propagation time.Duration
	// SecretPropagation is how long a changed Secret takes to reach its readers. It raises Floor in the same way, but
	// only in a rotation of the root, and only if there are Secrets.
	SecretPropagation time.Duration
	// MigrationFloor raises Floor in a migration, for the policies and secure naming that must name the new domain
	// first.
	MigrationFloor time.Duration
	// AwaitsPolling is set if no admin has decided on Floor. Programs that poll their files then get their own wait.
	AwaitsPolling bool
	LeafTTL       time.Duration // maximum leaf lifetime
	Profile       *ca.Profile   // its default lifetime is the typical one; if nil, LeafTTL is
	// RootMaxAge is the age at which the root is rotated automatically; 0 for never. Only an admin sets it (decision
	// D11).
	RootMaxAge        time.Duration
	UndoFor, TokenTTL time.Duration // how long a removed root is kept; the longest lifetime of a JWT-SVID
	Webhooks          bool          // a Kubernetes API server calls the servers, and verifies their chain
	HasClusters       bool          // pods can call the servers, so a consumer may be a proxy without an agent
	KeyType           ca.KeyType    // of generated roots
	Follows           bool          // Parent decides the rotations of the root; see phases.Follow
	FollowRoots       bool          // every new root of Parent starts a rotation; see Policy.RootToFollow

	// Each of these is nil if the server does not have that part.
	Parent       Parent
	Siblings     Siblings
	Publisher    Publisher
	Distributor  Distributor
	Consumers    Consumers
	FileCRLs     FileCRLs
	Linkerd      Linkerd
	Secrets      Secrets
	Restarts     Restarts
	Server       Server
	Names        NamesInUse
	DerivesNames func() bool // SVIDs get derived common names
}

// StatusRecords provides the status records of all replicas.
type StatusRecords interface {
	All() []statusrecord.Record
	Changed() <-chan struct{}
}

// Parent is the CA that signs the issuers under an external root.
type Parent interface {
	// Roots returns the roots that the parent last signed under.
	Roots() []*x509.Certificate
	// Probe asks the parent which roots it signs under for a trust domain.
	Probe(context.Context, trust.Domain) ([]*x509.Certificate, error)
	// HasLeft asks the parent, and reports whether it no longer signs under a root.
	HasLeft(ctx context.Context, td trust.Domain, root *x509.Certificate) bool
	// Intermediate returns the parent's last answer, and whether that request was for an issuer that may sign issuers.
	// With ask, it sends such a request. Only that can fail.
	Intermediate(ctx context.Context, td trust.Domain, ask bool) (chain []*x509.Certificate, requested bool, _ error)
	IsChancery() bool
	// Err returns why the last request for an issuer failed, or nil.
	Err() error
}

// Publisher writes the roots to Kubernetes.
type Publisher interface {
	Unpublished() []string // names the copies that lack the newest roots; called every second
}

// Distributor sends the roots and CRLs to agents and sidecars.
type Distributor interface {
	SidecarsLoading() bool      // Istio's sidecars may lack the CRL of a new issuer
	ReissueTime() time.Duration // how long agents get to replace all their SVIDs in an urgent rotation
	IgnoringCRLs() []string     // describes the consumers that cannot enforce CRLs
}

// Consumers describes this replica's consumers. Its answers are newer than the replica's status record.
type Consumers interface {
	Verifiers(time.Time) []statusrecord.VerifierCount
	HasFiles(time.Time) bool            // some consumer writes files
	HasUnconfirmedFiles(time.Time) bool // some consumer writes files whose use nothing confirms
}

// Linkerd is the cluster that has Linkerd proxies.
type Linkerd interface {
	LinkerdCluster() string                         // its name
	LinkerdHolders() ([]phases.LinkerdTrust, error) // see phases.Evidence.LinkerdTrust
}

// Secrets knows the certificates that cert-manager keeps in Secrets.
type Secrets interface {
	phases.Secrets
	// Foresee returns how long it takes to renew all Secrets once, and the waits for those that would delay a rotation.
	Foresee(urgent, theft bool, now time.Time) (time.Duration, []wait.Wait)
}

// Restarts knows the pods that have asked for restarts.
type Restarts interface {
	phases.Restarts
	// Foresee returns the restarts of a whole root rotation. linkerd says whether that needs Linkerd's proxies to restart.
	Foresee(s *document.DomainState, linkerd bool, now time.Time) phases.RestartsForecast
}

// Server knows what names a trust domain outside the authority document: the config, policies and agents.
type Server interface {
	// CheckMigration returns an error if the config rules out a migration.
	CheckMigration(to trust.Domain) error
	// MigrationBreaks describes the policies and names that cannot follow a migration.
	MigrationBreaks(to trust.Domain) []string
	// FormerUses returns the names and policies that still refer to the old trust domain of a migration.
	FormerUses(from trust.Domain) []Use
}

// NamesInUse calls a function with the DNS names and the common name of each registration or pod that has any.
type NamesInUse func(func(holder string, dns []string, commonName string))

// Use is something that still presents, names or allows a migration's old trust domain.
type Use struct {
	Kind   string // "presents", "names", "allows" or "federates"
	Who    string
	Detail string
	Count  uint64 // total of this kind, if not all are listed; otherwise 0
}
