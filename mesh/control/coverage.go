package control

import (
	"fmt"
	"slices"

	"github.com/chancery-project/chancery/health/enforcement"
	"github.com/chancery-project/chancery/internal/collect"
	"github.com/chancery-project/chancery/mesh"
	"github.com/chancery-project/chancery/mesh/kuma"
	"github.com/chancery-project/chancery/mesh/registry"
	"github.com/chancery-project/chancery/policy"
)

// Coverage finds the clients whose proxies do not enforce the mesh's outbound restrictions.
type Coverage struct {
	settings   *Settings
	objects    *clusterObjects
	publishers *Publishers
	surveys    enforcement.Memo[*gapSurvey] // caches the result of survey
}

func newCoverage(ps *Publishers) *Coverage {
	return &Coverage{settings: ps.meshWide.settings, objects: ps.meshWide.objects, publishers: ps}
}

// Gaps describes the outbound restrictions that some clients do not enforce, and the proxies that send each other
// plaintext.
func (c *Coverage) Gaps() (unenforced, plaintext []string) {
	v := c.current()
	unenforced = append(v.describe(enforcement.Verdict.Gap), v.rules...)
	if c.settings.config.Kuma.Mode == kuma.Enforce && c.publishers.meshWide.anyPassthrough() {
		unenforced = slices.Insert(unenforced, 0, kuma.PassthroughGap)
	}
	return unenforced, slices.Clone(v.plaintext)
}

// leftToIstio reports whether a finding is about a namespace whose proxies all get their configuration elsewhere.
func (c *Coverage) leftToIstio(f finding) bool {
	return !f.ambient && c.current().withoutAgents[scope{f.Cluster, f.Namespace}]
}

// gapSurvey describes the clients that do not enforce the configured outbound restrictions.
type gapSurvey struct {
	// These are the clients that do not enforce mesh.passthrough: false, REGISTRY_ONLY and Kuma's permissions.
	passthrough, registryOnly, permissions enforcement.Shares
	// findings are the gaps of Kuma's objects and of DestinationRules. rules describes the latter with their pods.
	findings []finding
	rules    []string
	// plaintext describes the pairs of proxies in one cluster that cannot use mTLS with each other.
	plaintext []string
	// withoutAgents marks the namespaces that have proxies, of which an agent configures none.
	withoutAgents map[scope]bool
}

// current returns the result of survey. It is cached until the registry, the rules or the entries change.
func (c *Coverage) current() *gapSurvey {
	inputs := []any{c.objects.registry.Version()}
	for _, p := range c.publishers.serving() {
		inputs = append(inputs, p.services.rules.Load(), p.egress.plan.Load())
	}
	return c.surveys.Of(inputs, c.survey)
}

// objectGaps returns the findings of the survey. It surveys no pods unless some object can have such a finding.
func (c *Coverage) objectGaps() []finding {
	possible := c.settings.config.Kuma.Mode == kuma.Enforce
	for _, p := range c.publishers.serving() {
		for range p.services.rules.Load().RequiringTLS() {
			possible = true
		}
	}
	if !possible {
		return nil
	}
	return c.current().findings
}

// survey checks each configured outbound restriction against all clients.
func (c *Coverage) survey() *gapSurvey {
	out := new(gapSurvey)
	clients := clientsOf(c.objects)
	// judge returns the selected clients that do not enforce a restriction. It leaves out those that do, because only
	// the replica that they are connected to has evidence of that. A nil selects means all clients.
	judge := func(
		r *enforcement.Restriction, cluster string, selects func(*clientWorkload) bool,
	) (all enforcement.Shares) {
		for i := range clients {
			w := &clients[i]
			v := r.Judge(w.enforcer, enforcement.Setup(0).With(enforcement.InCluster, w.Cluster == cluster), true)
			if v.Outcome != enforcement.Enforced && (selects == nil || selects(w)) {
				all.Add(v, w.replicas.Group())
			}
		}
		return all
	}
	warn := func(o *registry.Object, shares enforcement.Shares) {
		for _, gap := range shares.Where(enforcement.Verdict.Gap) {
			out.findings = append(out.findings, warningOf(o, gap.Warning(), "see docs/reference/enforcement.md"))
		}
	}
	if !c.settings.passthrough {
		out.passthrough = judge(enforcement.Passthrough, "", nil)
	} else if c.settings.config.EnforcesRegistryOnly() {
		out.registryOnly = judge(enforcement.RegistryOnly, "", func(w *clientWorkload) bool {
			x := c.publishers.of(w.Cluster).egress.plan.Load()
			meshClient := mesh.Client{Cluster: w.Cluster, Namespace: w.Namespace, Labels: w.labels}
			return x != nil && x.whyNoPassthrough(meshClient) != ""
		})
	}
	if c.settings.config.Kuma.Mode == kuma.Enforce {
		for i, o := range c.objects.registry.List(kuma.ExternalServices) {
			if i == 0 {
				out.permissions = judge(enforcement.ExternalPermissions, "", nil)
			}
			warn(o, out.permissions)
		}
	}
	byClients := map[string]enforcement.Shares{} // by the clients that a rule selects, which most rules share
	for _, p := range c.publishers.serving() {
		for o, rule := range p.services.rules.Load().RequiringTLS() {
			key := fmt.Sprintf("%q %q %q", o.Cluster, rule.Namespaces, rule.Labels)
			shares, known := byClients[key]
			if !known {
				shares = judge(enforcement.DestinationTLS, o.Cluster, func(w *clientWorkload) bool {
					return (o.Cluster == registry.Files || o.Cluster == w.Cluster) &&
						(len(rule.Namespaces) == 0 || slices.Contains(rule.Namespaces, w.Namespace)) &&
						(&policy.Target{Labels: rule.Labels}).Selects(w.labels)
				}).Where(enforcement.Verdict.Gap)
				byClients[key] = shares
			}
			warn(o, shares)
			if len(shares) > 0 {
				out.rules = append(out.rules, fmt.Sprintf("DestinationRule %s is %s", o.Name, shares))
			}
		}
	}
	out.rules = collect.Distinct(out.rules)
	out.plaintext = plaintextPairs(clients)
	out.withoutAgents = withoutAgents(clients, c.settings.config.RootNamespace)
	return out
}

// describe returns a line for each share of the settings that passes a test.
func (v *gapSurvey) describe(test func(enforcement.Verdict) bool) (all []string) {
	for _, s := range v.passthrough.Where(test) {
		all = append(all, enforcement.Plain(enforcement.Passthrough.Name)+" is "+s.String())
	}
	for _, s := range v.registryOnly.Where(test) {
		all = append(all, enforcement.RegistryOnly.Name+" is "+s.String())
	}
	for _, s := range v.permissions.Where(test) {
		all = append(all, enforcement.ExternalPermissions.Name+" are "+s.String())
	}
	return all
}

// warnings returns the lines for the mesh's status, except those about single objects.
func (v *gapSurvey) warnings() []string {
	return append(v.describe(func(enforcement.Verdict) bool { return true }), v.plaintext...)
}
