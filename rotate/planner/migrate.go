package planner

import (
	"errors"
	"fmt"
	"maps"
	"slices"
	"strings"
	"time"

	"github.com/chancery-project/chancery/ca/document"
	"github.com/chancery-project/chancery/internal/text"
	"github.com/chancery-project/chancery/rotate/phases"
	"github.com/chancery-project/chancery/trust"
	"github.com/chancery-project/chancery/trust/verifiers"
)

// maxBreaks limits what Migrations.breaks lists.
const maxBreaks = 20

// Migrations has the checks and the notes that are specific to a migration of the trust domain.
type Migrations struct {
	config     *Config
	algorithms *algorithmCheck
	gatherer   *Gatherer
}

// CheckConfig returns an error if this server's config, which package phases cannot see, rules out a migration.
func (mg *Migrations) CheckConfig(to trust.Domain) error {
	if mg.config.Server == nil {
		return nil
	}
	return mg.config.Server.CheckMigration(to)
}

// checkMigration returns an error if the migration could not start.
func (mg *Migrations) checkMigration(doc *document.Document, t *phases.Target) error {
	trial := doc.Clone()
	err := phases.Start(trial, mg.config.Domain, phases.Request{
		Kind: document.KindRoot, Reason: document.ReasonRequested, Actor: "plan", ID: "plan", Migrate: t,
	}, time.Now())
	if doc.Rotating(mg.config.Domain) != nil { // Start would refuse, but the plan only notes that
		err = doc.CheckMigration(mg.config.Domain, t.Domain)
	}
	return errors.Join(err, mg.CheckConfig(t.Domain))
}

// breaks describes what cannot follow a migration. t may be nil.
func (mg *Migrations) breaks(t *phases.Target) []string {
	if t == nil || mg.config.Server == nil {
		return nil
	}
	return text.First(slices.Compact(slices.Sorted(slices.Values(mg.config.Server.MigrationBreaks(t.Domain)))), maxBreaks)
}

// CheckMigrationBreaks refuses a migration that policies or names cannot follow. t may be nil.
func (mg *Migrations) CheckMigrationBreaks(t *phases.Target) error {
	if all := mg.breaks(t); len(all) > 0 {
		return fmt.Errorf("the migration would change who may connect: %s. Correct that, or run "+
			"`chancery trust migrate start --to %s --force`", strings.Join(all, ". "), t.Domain)
	}
	return nil
}

// notes returns what an admin must know or change before a migration.
func (mg *Migrations) notes(doc *document.Document, to trust.Domain) (notes []string) {
	from := doc.CurrentDomain(mg.config.Domain)
	add := func(format string, args ...any) { notes = append(notes, fmt.Sprintf(format, args...)) }
	add("before %s is issued: wherever spiffe://%s/... is matched exactly outside Chancery's policies (Envoy SAN "+
		"matchers, other meshes' policies, go-spiffe programs), add spiffe://%s/...", to, from, to)
	if mg.algorithms.serves(verifiers.Ztunnel) || len(doc.Of(mg.config.Domain).Downstream) > 0 {
		add("ztunnel accepts peers of its own trust domain only, and asks for identities by name. With ztunnel, start "+
			"with `--share 0`. If istiod configures it, switch all workloads to %s at once (Istio's "+
			"meshConfig.trustDomain). Then run `issue --share 100`, which switches the ztunnels that Chancery configures. "+
			"The migration waits until each ztunnel holds the new names; it keeps asking for the old ones afterwards, and "+
			"those refusals are harmless", to)
	}
	add("the Workload API lists the other trust domain's roots among the federated bundles, so clients that ignore " +
		"those reject its peers, and no gate detects that. spiffe-helper does by default: set " +
		"include_federated_domains = true first, or use `chancery svid watch --write DIR`")
	if len(doc.Of(mg.config.Domain).JWTKeys) > 0 {
		add("the subjects of JWT-SVIDs change to spiffe://%s/...; first add them wherever a subject is matched, such "+
			"as OpenBao's bound_subject, Kubernetes RBAC and cloud trust policies", to)
	}
	if len(doc.Of(mg.config.Domain).Downstream) > 0 {
		add("this plan has not checked the policies of downstream clusters; compare them with " +
			"docs/operate/migration.md#policies")
	}
	for _, u := range mg.federationUses(doc, from) {
		add("%s federates: %s", u.Who, u.Detail)
	}
	add("afterwards, set trustDomain to %s in each config that has that key; until then %s keeps "+
		"working", to, from)
	return notes
}

// formerDomainUses returns what still uses a migration's old trust domain.
func (mg *Migrations) formerDomainUses(doc *document.Document, now time.Time) []Use {
	r := doc.Rotating(mg.config.Domain)
	from, err := trust.ParseDomain(r.Migration.From)
	if err != nil {
		return nil
	}
	var all []Use
	names, n := phases.Presents(doc, mg.config.Domain, mg.gatherer.CurrentEvidence(r, now), now)
	for _, name := range names {
		all = append(all, Use{Kind: "presents", Who: name, Detail: "has a certificate of " + from.String(), Count: n})
	}
	if mg.config.Server != nil {
		all = append(all, mg.config.Server.FormerUses(from)...)
	}
	return append(all, mg.federationUses(doc, from)...)
}

// federationUses returns the federated trust domains, whose admins must be told of a migration.
func (mg *Migrations) federationUses(doc *document.Document, from trust.Domain) (all []Use) {
	for _, name := range slices.Sorted(maps.Keys(doc.Federated)) {
		all = append(all, Use{Kind: "federates", Who: name, Detail: fmt.Sprintf(
			"if it also trusts %s, it must federate with the new domain before certificates are issued there", from)})
	}
	return all
}
