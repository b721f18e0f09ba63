package server

import (
	"time"

	"github.com/chancery-project/chancery/bundle/distribute"
	"github.com/chancery-project/chancery/bundle/publish"
	"github.com/chancery-project/chancery/bundle/siblings"
	"github.com/chancery-project/chancery/rotate/controller"
	"github.com/chancery-project/chancery/rotate/planner"
	"github.com/chancery-project/chancery/rotate/restarts"
	"github.com/chancery-project/chancery/server/adminapi"
	"github.com/chancery-project/chancery/trust"
)

// migrationFloor is how long the policies and secure naming of a new trust domain may take to reach the proxies. A
// proxy that met the new identities earlier would apply the wrong rules to them.
const migrationFloor = 2 * time.Second

// rotationInputs are the components that rotations consult, besides the replica's state.
type rotationInputs struct {
	distributor *distribute.Distributor
	publisher   *publish.Publisher // nil if not configured
	secrets     *secretRenewals    // nil if not configured
	restarts    *restarts.Evidence // nil without a cluster
	linkerd     planner.Linkerd    // optional
	migration   *migrationChecks
	names       planner.NamesInUse
}

// openRotation creates the manager of root and issuer rotations, and lets siblings ask it for reports.
func openRotation(s *replicaState, in rotationInputs) *controller.Manager {
	c := s.settings
	d := in.distributor
	if on := c.Rotation.CrossSign; on != nil && *on {
		s.logger.Warn("with rotation.crossSign: true, a root rotation breaks programs that use java-spiffe; " +
			"see docs/integrations/verifiers.md#rescue-a-program-that-has-only-the-old-root")
	}
	config := planner.Config{
		Domain: s.domain, Authority: s.authority, StatusRecords: s.statusRecords,
		Floor: c.rotation.Readers, MigrationFloor: migrationFloor,
		AwaitsPolling: c.Rotation.Readers == "", LeafTTL: c.profile.MaxTTL(), Profile: c.profile,
		RootMaxAge: c.rotation.RootMaxAge, UndoFor: c.rotation.UndoFor,
		Webhooks: c.Needs.Webhooks, KeyType: c.Sources.keys.Type(),
		Follows: c.Sources.followed().Pin != "", FollowRoots: c.Parent != nil && c.Parent.FollowRoots,
		Siblings: d.Siblings().Set(), Distributor: d,
		Consumers: d.Consumers().Programs, Linkerd: in.linkerd, Server: in.migration, Names: in.names,
		DerivesNames: s.derivesNames, FileCRLs: d.FileCRLs(), HasClusters: len(c.Clusters) > 0,
	}
	if c.jwt != nil {
		config.TokenTTL = c.jwt.LongestTTL()
	}
	if s.parent != nil {
		config.Parent = s.parent
	}
	if in.publisher != nil {
		config.Publisher = in.publisher
		config.Propagation = c.publishing.Floor()
	}
	if in.restarts != nil {
		config.Restarts = in.restarts
	}
	if in.secrets != nil {
		config.Secrets = in.secrets.Evidence
		config.SecretPropagation = in.secrets.propagation
		config.Names = func(f func(string, []string, string)) {
			in.names(f)
			in.secrets.Names(f)
		}
	}
	m := controller.New(controller.Config{
		Config: config, Replacement: c.Sources.replacement, Log: s.log, Logger: s.logger, Metrics: s.registry,
	})
	d.Siblings().Exchange(siblings.Caller{Own: s.own}, m.Planner.Gatherer.ReportForSiblings)
	return m
}

// migrationChecks tells the planner what the config and the components mean for a migration to another trust domain.
type migrationChecks struct {
	aliases   []trust.Domain
	federated func() []trust.Domain
	breaks    []func(to trust.Domain) []string
	uses      []func(from trust.Domain) []planner.Use
}

// CheckMigration returns an error if the config rules out a migration to a trust domain.
func (m *migrationChecks) CheckMigration(to trust.Domain) error {
	return adminapi.CheckMigration(to, m.aliases, m.federated())
}

// FormerUses returns what still refers to the trust domain that a migration leaves.
func (m *migrationChecks) FormerUses(from trust.Domain) (all []planner.Use) {
	for _, uses := range m.uses {
		all = append(all, uses(from)...)
	}
	return all
}

// MigrationBreaks describes what cannot follow a migration to a trust domain.
func (m *migrationChecks) MigrationBreaks(to trust.Domain) (all []string) {
	for _, breaks := range m.breaks {
		all = append(all, breaks(to)...)
	}
	return all
}
