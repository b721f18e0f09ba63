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

// This file has the checks, the planned phases and the notes that are specific to a migration of the trust domain.

// Use is something that still presents, names or allows a migration's old trust domain.
type Use struct {
	Kind   string // "presents", "names", "allows" or "federates"
	Who    string
	Detail string
	Count  uint64 // total of this kind, if not all are listed; otherwise 0
}

// CheckConfig returns an error if this server's config, which package phases cannot see, rules out a migration.
func (pl *Planner) CheckConfig(to trust.Domain) error {
	if pl.config.Server == nil {
		return nil
	}
	return pl.config.Server.CheckMigration(to)
}

// checkMigration returns an error if the migration could not start.
func (pl *Planner) checkMigration(doc *document.Document, t *phases.Target) error {
	trial := doc.Clone()
	err := phases.Start(trial, pl.config.Domain, phases.Request{
		Kind: document.KindRoot, Reason: document.ReasonRequested, Actor: "plan", ID: "plan", Migrate: t,
	}, time.Now())
	if doc.Rotating(pl.config.Domain) != nil { // Start would refuse, but the plan only notes that
		err = doc.CheckMigration(pl.config.Domain, t.Domain)
	}
	return errors.Join(err, pl.CheckConfig(t.Domain))
}

// maxBreaks limits what migrationBreaks lists.
const maxBreaks = 20

// migrationBreaks describes what cannot follow a migration. t may be nil.
func (pl *Planner) migrationBreaks(t *phases.Target) []string {
	if t == nil || pl.config.Server == nil {
		return nil
	}
	return text.First(slices.Compact(slices.Sorted(slices.Values(pl.config.Server.MigrationBreaks(t.Domain)))), maxBreaks)
}

// CheckMigrationBreaks refuses a migration that policies or names cannot follow. t may be nil.
func (pl *Planner) CheckMigrationBreaks(t *phases.Target) error {
	if all := pl.migrationBreaks(t); len(all) > 0 {
		return fmt.Errorf("the migration would change who may connect: %s. Correct that, or run "+
			"`chancery trust migrate start --to %s --force`", strings.Join(all, ". "), t.Domain)
	}
	return nil
}

// migrationPhases adapts the planned phases of a root rotation to a migration.
func (pl *Planner) migrationPhases(all []PlannedPhase, from trust.Domain, t *phases.Target) []PlannedPhase {
	const pinned = "each client that asks for identities by name, such as ztunnel, has asked for the new names"
	issue := PlannedPhase{
		Phase: document.PhaseIssue, Does: fmt.Sprintf(
			"issues certificates of %s to the identities that you select, and of %s to the rest; both are trusted",
			t.Domain, from),
		WaitsFor: []string{"you to move all identities with `chancery trust migrate issue --share 100`", pinned},
	}
	if t.Share >= phases.All {
		issue.Does = "all identities get the new domain at once; use `start --share N` or `--namespace NS` to move " +
			"only some"
		issue.WaitsFor = []string{pinned}
	}
	all = slices.Clone(all)
	for i := range all {
		p := &all[i]
		switch p.Phase {
		case document.PhasePrepare:
			p.Does = fmt.Sprintf("creates a root for %s and an issuer under it, with new keys", t.Domain)
		case document.PhaseDistribute:
			p.Does = fmt.Sprintf(
				"distributes the roots of both domains, each trusted for its own identities; certificates are still "+
					"issued in %s", from)
			if floor := pl.config.MigrationFloor; floor > p.Least {
				p.Least = floor
				p.WaitsFor = append(p.WaitsFor, "policies and secure naming have had time to accept the new domain")
			}
		case document.PhaseActivate:
			p.Does = fmt.Sprintf("all certificates are issued in %s", t.Domain)
		case document.PhaseReissue:
			p.Does = fmt.Sprintf("certificates of %s are replaced as they are renewed", from)
		case document.PhaseRetire:
			p.Does = fmt.Sprintf(
				"removes the root of %s from the bundle and deletes its keys; the trust domain is now %s", from,
				t.Domain)
		}
	}
	at := slices.IndexFunc(all, func(p PlannedPhase) bool { return p.Phase == document.PhaseActivate })
	return slices.Insert(all, at, issue)
}

// planTokens adds the gate tokens to the planned phases of a migration.
func (pl *Planner) planTokens(all []PlannedPhase, doc *document.Document) {
	ttl := pl.config.TokenTTL
	signsTokens := len(doc.Of(pl.config.Domain).JWTKeys) > 0
	for i := range all {
		if p := &all[i]; p.Phase == document.PhaseReissue && signsTokens {
			p.WaitsFor = append(slices.Clip(p.WaitsFor), "the JWT-SVIDs of the old trust domain have expired")
			p.Least = max(p.Least, ttl)
			p.Most = max(p.Most, ttl+propagationEstimate)
		}
	}
}

// partialPhases adds the phase issue to the planned phases of a root rotation.
func partialPhases(all []PlannedPhase) []PlannedPhase {
	at := slices.IndexFunc(all, func(p PlannedPhase) bool { return p.Phase == document.PhaseActivate })
	return slices.Insert(slices.Clone(all), at, PlannedPhase{
		Phase:    document.PhaseIssue,
		Does:     "the new issuer signs for the identities that you select, and the old one for the rest",
		WaitsFor: []string{"you to move all identities with `chancery rotate issue --share 100`"},
	})
}

// migrationNotes returns what an admin must know or change before a migration.
func (pl *Planner) migrationNotes(doc *document.Document, to trust.Domain) (notes []string) {
	from := doc.CurrentDomain(pl.config.Domain)
	add := func(format string, args ...any) { notes = append(notes, fmt.Sprintf(format, args...)) }
	add("before %s is issued: wherever spiffe://%s/... is matched exactly outside Chancery's policies (Envoy SAN "+
		"matchers, other meshes' policies, go-spiffe programs), add spiffe://%s/...", to, from, to)
	if pl.serves(verifiers.Ztunnel) || len(doc.Of(pl.config.Domain).Downstream) > 0 {
		add("ztunnel accepts peers of its own trust domain only, and asks for identities by name. With ztunnel, start "+
			"with `--share 0`. If istiod configures it, switch all workloads to %s at once (Istio's "+
			"meshConfig.trustDomain). Then run `issue --share 100`, which switches the ztunnels that Chancery configures. "+
			"The migration waits until each ztunnel holds the new names; it keeps asking for the old ones afterwards, and "+
			"those refusals are harmless", to)
	}
	add("the Workload API lists the other trust domain's roots among the federated bundles, so clients that ignore " +
		"those reject its peers, and no gate detects that. spiffe-helper does by default: set " +
		"include_federated_domains = true first, or use `chancery svid watch --write DIR`")
	if len(doc.Of(pl.config.Domain).JWTKeys) > 0 {
		add("the subjects of JWT-SVIDs change to spiffe://%s/...; first add them wherever a subject is matched, such "+
			"as OpenBao's bound_subject, Kubernetes RBAC and cloud trust policies", to)
	}
	if len(doc.Of(pl.config.Domain).Downstream) > 0 {
		add("this plan has not checked the policies of downstream clusters; compare them with " +
			"docs/operate/migration.md#policies")
	}
	for _, u := range pl.federationUses(doc, from) {
		add("%s federates: %s", u.Who, u.Detail)
	}
	add("afterwards, set trustDomain to %s in each config that has that key; until then %s keeps "+
		"working", to, from)
	return notes
}

// formerDomainUses returns what still uses a migration's old trust domain.
func (pl *Planner) formerDomainUses(doc *document.Document, now time.Time) []Use {
	r := doc.Rotating(pl.config.Domain)
	from, err := trust.ParseDomain(r.Migration.From)
	if err != nil {
		return nil
	}
	var all []Use
	names, n := phases.Presents(doc, pl.config.Domain, pl.CurrentEvidence(r, now), now)
	for _, name := range names {
		all = append(all, Use{Kind: "presents", Who: name, Detail: "has a certificate of " + from.String(), Count: n})
	}
	if pl.config.Server != nil {
		all = append(all, pl.config.Server.FormerUses(from)...)
	}
	return append(all, pl.federationUses(doc, from)...)
}

// federationUses returns the federated trust domains, whose admins must be told of a migration.
func (pl *Planner) federationUses(doc *document.Document, from trust.Domain) (all []Use) {
	for _, name := range slices.Sorted(maps.Keys(doc.Federated)) {
		all = append(all, Use{Kind: "federates", Who: name, Detail: fmt.Sprintf(
			"if it also trusts %s, it must federate with the new domain before certificates are issued there", from)})
	}
	return all
}
