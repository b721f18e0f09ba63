// Package planner judges rotations without changing anything. It says whether one can start or is due, what it would
// break, and what it waits for, and it gathers the evidence for the gates. Package controller runs the rotations, and
// its package comment has the corner cases of both.
package planner

import (
	"context"
	"crypto/x509"
	"time"

	"github.com/chancery-project/chancery/ca"
	"github.com/chancery-project/chancery/ca/authority"
	"github.com/chancery-project/chancery/ca/document"
	"github.com/chancery-project/chancery/ca/statusrecord"
	"github.com/chancery-project/chancery/rotate/phases"
	"github.com/chancery-project/chancery/trust"
)

// Config configures a Planner.
type Config struct {
	Domain        trust.Domain
	Authority     *authority.Manager
	StatusRecords StatusRecords

	Floor time.Duration // how long readers that cannot acknowledge roots need to fetch them
	// Propagation is how long roots published in Kubernetes take to reach pods. It raises Floor, unless the old root
	// is stolen or has a deadline.
	Propagation time.Duration
	// MigrationFloor raises Floor in a migration, for the policies and secure naming that must name the new domain first.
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
	FollowRoots       bool          // every new root of Parent starts a rotation; see RootToFollow

	// Each of these may be nil.
	Parent       Parent
	Siblings     Siblings
	Publisher    Publisher
	Distributor  Distributor
	Consumers    Consumers
	FileCRLs     FileCRLs
	Linkerd      Linkerd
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
	LinkerdHolders() ([]phases.Holder, error) // see phases.Evidence.Holders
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

// Planner judges the rotations of one CA. It is safe for concurrent use.
type Planner struct {
	config *Config
	names  nameCheck
}

// New returns a planner, which keeps c.
func New(c *Config) *Planner { return &Planner{config: c} }

// Request is an admin's request for a rotation.
type Request struct {
	Kind     document.AuthorityKind
	Reason   document.Reason
	Migrate  *phases.Target // if set, the target of a migration; Kind must be KindRoot
	Deadline time.Duration  // how long a rotation for a compromised key waits; 0 for none
	NewRoot  NewRoot
	Partial  *document.Portion // if set, a root rotation begins with these identities
	Force    bool              // start despite Plan.Breaks, and even if the old root cannot cross-sign

	running bool // it is that of the rotation in progress; see requestOf
}

// rotation returns as much of the requested rotation as decides what it keeps and signs.
func (q Request) rotation() *document.Rotation {
	r := &document.Rotation{Reason: q.Reason}
	if q.Migrate != nil {
		r.Migration = new(document.Migration)
	}
	return r
}

// replacesRoot reports whether a request replaces the root.
func (q Request) replacesRoot() bool {
	return q.Kind == document.KindRoot || q.Reason == document.ReasonCompromised
}

// isPlanned reports whether the rotation is neither for a compromised key nor has a deadline.
func (q Request) isPlanned() bool { return q.Reason != document.ReasonCompromised && q.Deadline == 0 }

// requestOf reconstructs the request that started a rotation.
func requestOf(r *document.Rotation) Request {
	q := Request{Kind: r.Kind, Reason: r.Reason, Partial: r.Partial, running: true}
	if m := r.Migration; m != nil {
		to, err := trust.ParseDomain(m.To)
		if err == nil {
			q.Migrate = &phases.Target{Domain: to, Share: m.Share, Namespaces: m.Namespaces}
		}
	}
	return q
}
