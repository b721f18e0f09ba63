package status

import (
	"fmt"
	"time"

	"github.com/chancery-project/chancery/health"
	"github.com/chancery-project/chancery/internal/collect"
	"github.com/chancery-project/chancery/internal/text"
)

// Lag describes a change at the parent that a cluster has not applied, although it has had time to.
type Lag struct {
	Problem  string `json:"problem"` // continues a sentence about the cluster
	Critical bool   `json:"critical"`
}

// Severity returns the severity of the finding downstream.lagging.
func (l Lag) Severity() health.Severity { return health.CriticalIf(l.Critical) }

// JudgeClusters returns a parent's findings about its downstream clusters. Clusters with the same kind of problem
// share a finding, so that the number of findings does not grow with the fleet.
func JudgeClusters(all []Cluster, now time.Time) (findings []health.Finding) {
	// addProblem adds up to two findings with an ID: one for the clusters whose problem is critical, and one for the
	// rest. judge returns the problem of a cluster, or "", and whether it is critical. many is the predicate for
	// several clusters.
	addProblem := func(id, many string, judge func(Cluster) (string, bool)) {
		for _, critical := range []bool{true, false} {
			some := collect.Filter(all, func(c Cluster) bool {
				problem, isCritical := judge(c)
				return c.Reports() && problem != "" && isCritical == critical
			})
			if len(some) == 0 {
				continue
			}
			problem, _ := judge(some[0])
			if len(some) > 1 {
				problem = fmt.Sprintf("%s; for example, %s %s", many, some[0].Name, problem)
			}
			findings = append(findings, health.Found(id, health.CriticalIf(critical), clusterNames(some), "%s", problem))
		}
	}
	addProblem("downstream.silent", "are silent", func(c Cluster) (string, bool) { return c.silence(now) })
	addProblem("downstream.lagging", "lag behind", func(c Cluster) (string, bool) {
		if c.Lag.Critical || c.State != ClusterSilent {
			return c.Lag.Problem, c.Lag.Critical
		}
		return "", false
	})
	addProblem("downstream.unhealthy", "report problems", func(c Cluster) (string, bool) { return c.ownProblem(now) })
	addProblem("downstream.crl", "have outdated CRLs", func(c Cluster) (string, bool) {
		if c.RefusedCRL == "" {
			return "", false
		}
		return "has an outdated CRL in the other clusters: " + c.RefusedCRL, false
	})
	return findings
}

// silence describes why a cluster is silent, or returns "" if it is not. The silence is critical once the cluster's
// issuer has expired.
func (c Cluster) silence(now time.Time) (problem string, critical bool) {
	switch {
	case c.State != ClusterSilent:
		return "", false
	case c.LastContact.IsZero() && c.CountsUntil.IsZero():
		return "has not joined yet", false
	case c.LastContact.IsZero():
		return "has an issuer, but has not reported yet", false
	case c.expired(now):
		return fmt.Sprintf("has not reported since %s, and its issuer expired at %s", text.Time(c.LastContact),
			text.Time(c.IssuerExpiry)), true
	}
	return "has not reported since " + text.Time(c.LastContact), false
}

// ownProblem describes the worst problem that a cluster reports about itself, or returns "". It quotes a finding, so
// that the cluster's text cannot pass for the parent's.
func (c Cluster) ownProblem(now time.Time) (problem string, critical bool) {
	switch {
	// For a silent cluster, silence reports the expiry.
	case c.expired(now) && !c.isCritical() && c.State != ClusterSilent:
		return "reports an issuer that expired at " + text.Time(c.IssuerExpiry), true
	case len(c.Findings) > 0:
		f := c.Findings[0]
		problem = fmt.Sprintf("reports %q", text.Shorten(f.ID+": "+f.Subject+" "+f.Problem, 300))
		if more := len(c.Findings) - 1 + c.MoreFindings(); more > 0 {
			problem += fmt.Sprintf(", and %d more", more)
		}
		return problem, c.isCritical()
	case c.AllFindings > 0:
		return "reports findings without naming them", false
	}
	return "", false
}
