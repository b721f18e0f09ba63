package policyserver

import (
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/prometheus/client_golang/prometheus"

	"github.com/chancery-project/chancery/health"
	"github.com/chancery-project/chancery/internal/process"
	"github.com/chancery-project/chancery/internal/text"
	"github.com/chancery-project/chancery/kube/webhook"
	"github.com/chancery-project/chancery/policy/percluster"
)

// Health reports on policies for `chancery status`, readiness and metrics.
type Health struct {
	sources   *sources
	intake    *Intake
	attachers *percluster.Attachers
	reports   *AgentReports
	coverage  *Coverage
	ignored   ignoredKinds
	writers   []*statusWriter
	webhook   *webhook.Server // nil without policy.webhook

	clusters   []cluster // policy.clusters
	hasLinkerd bool      // the config has the group `linkerd`
}

// Status reports on policies for `chancery status`.
func (h *Health) Status() *health.Policies {
	out := &health.Policies{
		Unread: h.sources.unread(), WriteError: text.Shorten(h.unwritten(health.Grace("policy.unwritten")), maxMessage),
	}
	for _, t := range h.sources.lastingFailures() {
		if out.Error != "" {
			out.Error += "; "
		}
		out.Error = text.Shorten(out.Error+t, 10*maxMessage)
	}
	n, invalid := h.intake.Counted()
	out.Objects = n
	out.Invalid = len(invalid)
	for _, r := range invalid[:min(len(invalid), maxNamed)] {
		out.InvalidNames = append(out.InvalidNames,
			text.Shorten(fmt.Sprintf("%s at %s: %s", r.Ref, r.Source, r.Errors[0]), maxMessage))
	}
	reports := h.reports.problems()
	rejected, rejections := Rejected(reports)
	out.Rejected = int(rejected)
	out.Rejections = rejections
	older, olderNames := Older(reports)
	out.Older = int(older)
	out.OlderNames = olderNames
	out.Unresolved, out.UnresolvedNames = h.unresolved()
	return out
}

// Problems is the health check of the key sets, and of the failures that Status does not report yet.
func (h *Health) Problems() []health.Finding {
	all := health.RetryingExcept(h.sources.policyFailures(0), h.sources.lastingFailures())
	if why := h.unwritten(0); why != "" && h.unwritten(health.Grace("policy.unwritten")) == "" {
		all = append(all, health.Retrying(why)...)
	}
	missing := h.sources.keys.missing(h.intake)
	return append(all,
		health.Warn("policy.jwks", "policies", "reject tokens whose keys cannot be fetched", missing...)...)
}

// unresolved counts the objects with unresolved references, and describes the first few.
func (h *Health) unresolved() (n int, some []string) {
	if h.sources.unread() || !h.intake.hasReferences() {
		return 0, nil
	}
	for _, s := range h.attachers.Statuses(nil) {
		if len(s.Unresolved) == 0 {
			continue
		}
		n++
		if len(some) < maxNamed {
			some = append(some, text.Shorten(fmt.Sprintf("%s: %s", s.Ref, s.Unresolved[0]), maxMessage))
		}
	}
	return n, some
}

// unwritten returns the errors of cluster writes that have failed for at least minAge, or "".
func (h *Health) unwritten(minAge time.Duration) string {
	var all []string
	for _, w := range h.writers {
		if why := w.unwritten(minAge); why != "" {
			all = append(all, why)
		}
	}
	if h.webhook != nil {
		if err := h.webhook.Failure(minAge); err != nil {
			all = append(all, err.Error())
		}
	}
	return strings.Join(all, "; ")
}

// Needed returns why the server cannot give other clusters their policies without a cluster, or nil.
func (h *Health) Needed(name string) error {
	if !h.attachers.Inherits() || !slices.Contains(h.attachers.Clusters(), name) {
		return nil
	}
	complete := h.intake.completeSources()
	hasPolicies := slices.ContainsFunc(h.clusters, func(c cluster) bool { return c.name == name })
	policiesRead := !hasPolicies || slices.Contains(complete, sourceOf(name))
	namespacesRead := !h.hasLinkerd || slices.Contains(complete, namespacesOf(name))
	if policiesRead && namespacesRead {
		return nil
	}
	return fmt.Errorf("other clusters inherit the restrictions of cluster %s, and this replica has never read them; "+
		"set policy.isolateClusters to go on without them", name)
}

// RootsError returns why policy.jwks.roots could not be read at the start, or nil.
func (h *Health) RootsError() error { return h.sources.keys.rootsErr }

// Ignored describes the restrictions in clusters, files and Istio's mesh config that have no effect, and the kinds of
// which that is not known.
func (h *Health) Ignored() (all, unknown []string) {
	if files := h.sources.files; files != nil {
		all = files.watcher.Ignored()
	}
	for _, c := range h.clusters {
		for _, n := range h.ignored.notices(c.name, h.coverage.leftToIstio) {
			all = append(all, sourceOf(c.name)+": "+n.Message)
		}
	}
	return append(all, h.sources.mesh.ignored()...), h.ignored.failures()
}

// register registers the metrics.
func (h *Health) register(reg prometheus.Registerer) {
	h.intake.declareLimits(reg)
	gauge := func(name, help string, value func() float64) {
		reg.MustRegister(prometheus.NewGaugeFunc(prometheus.GaugeOpts{Name: name, Help: help}, value))
	}
	gauge("chancery_policy_objects", "Policy objects read from all sources.", func() float64 {
		n, _ := h.intake.Counted()
		return float64(n)
	})
	gauge("chancery_policy_invalid", "Invalid policy objects. Their last valid version applies; without one they deny.",
		func() float64 {
			_, invalid := h.intake.Counted()
			return float64(len(invalid))
		})
	gauge("chancery_policy_unread", "1 until every policy source has synced, else 0. Agents get no policies meanwhile.",
		func() float64 { return process.Truth(h.sources.unread()) })
	gauge("chancery_policy_failing",
		"Policy files and resource kinds that cannot be read. Cached data is used for them.",
		func() float64 { return float64(len(h.sources.failures(0))) })
	gauge("chancery_policy_workloads", "Workloads for which agents subscribe to policies.",
		func() float64 { return float64(h.attachers.Subscribed()) })
	gauge("chancery_policy_rejected", "Workloads whose proxies reject their compiled policies.", func() float64 {
		n, _ := Rejected(h.reports.problems())
		return float64(n)
	})
	gauge("chancery_policy_older", "Workloads whose agents reject this server's policies because they have newer ones.",
		func() float64 {
			n, _ := Older(h.reports.problems())
			return float64(n)
		})
	reg.MustRegister(prometheus.NewCounterFunc(prometheus.CounterOpts{
		Name: "chancery_policy_sets_total", Help: "Recomputations of a workload's policy set.",
	}, func() float64 { return float64(h.attachers.Touched()) }))
}
