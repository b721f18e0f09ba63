package phases

import (
	"fmt"
	"maps"
	"slices"
	"time"

	"github.com/chancery-project/chancery/ca/document"
	"github.com/chancery-project/chancery/ca/document/wait"
	"github.com/chancery-project/chancery/ca/statusrecord"
	"github.com/chancery-project/chancery/internal/clock"
	"github.com/chancery-project/chancery/kube/names"
)

// Restarts is the evidence about the pods that have asked for restarts; see package rotate/restarts. It comes from the
// API server, so every replica has it.
type Restarts interface {
	// Report compares the pods with the current phase of the state's root rotation.
	Report(s *document.DomainState, now time.Time) RestartsReport
	// Failure returns the last restart for a rotation that has failed, and when it did. what is empty if none has.
	Failure(r *document.Rotation, now time.Time) (_ time.Time, what string)
}

// RestartsReport says which of those pods a phase waits for.
type RestartsReport struct {
	Total, Lagging int
	Waits          []wait.Wait     // one for each owner, beginning with those that make no progress
	Covered        map[string]bool // the NAMESPACE/NAME of each pod that has asked
	AwaitsRoots    bool            // some pod's restart needs Rotation.Delivered
	Responding     bool            // some restarts make progress
}

// RestartsForecast describes the restarts of a root rotation that has yet to make them.
type RestartsForecast struct {
	ForRoots  RestartRound    // in distribute, and again in retire
	ForLeaves RestartRound    // in reissue
	Obstacles []wait.Wait     // for some of the pods that Chancery may not evict
	Covered   map[string]bool // as in RestartsReport
}

// RestartRound is the restarts of one phase.
type RestartRound struct {
	Pods  int
	Lasts time.Duration
}

// restartsGate returns GateRestarts. It waits for the pods that have asked for restarts, and for all Linkerd proxies.
func restartsGate(in *phaseInput) Gate {
	e := in.evidence
	if in.rotation.Kind != document.KindRoot || in.goal.Shown {
		return Gate{}
	}
	var report RestartsReport
	if e.Restarts != nil {
		report = e.Restarts.Report(in.state, in.now)
	}
	if e.LinkerdTrust == nil && report.Total == 0 && len(report.Waits) == 0 {
		return Gate{}
	}
	g := Gate{
		Name: GateRestarts, Have: uint64(report.Total - report.Lagging), Want: uint64(report.Total),
		responding: report.Responding, awaitsRoots: report.AwaitsRoots,
	}
	if e.LinkerdTrust != nil {
		addLinkerd(&g, in, report.Covered)
	}
	if until := AbsentUntil(in.state, in.now); !until.IsZero() && len(report.Waits) > 0 {
		g.leavesBlocked = true
		if len(g.waits) == 0 && !report.Responding {
			g.Until = clock.Later(until, in.now).Add(AbsentMargin)
		}
	}
	for _, w := range report.Waits {
		g.add(w)
	}
	g.Passed = len(g.waits) == 0
	return g
}

// addLinkerd adds Linkerd's ConfigMap to the gate, and the proxies that an admin has to restart.
func addLinkerd(g *Gate, in *phaseInput, covered map[string]bool) {
	all, err := in.evidence.LinkerdTrust()
	if err != nil {
		g.add(wait.Wait{Why: "cannot tell which roots Linkerd proxies have: " + err.Error()})
		return
	}
	count := func(problem, format, name string) {
		g.Want++
		if problem == "" {
			g.Have++
		} else {
			g.add(wait.Wait{Why: fmt.Sprintf(format, name, statusrecord.NeedsAction, problem)})
		}
	}
	lag := LinkerdLagOf(in.state, all, in.now)
	if !lag.Changed.IsZero() || lag.SourceProblem != "" {
		count(lag.SourceProblem, "ConfigMap %s: %supdate it before restarting pods; it %s",
			lag.Namespace+"/"+names.LinkerdConfigMap)
	}
	for _, pod := range slices.Sorted(maps.Keys(lag.Pods)) {
		if !covered[pod] {
			count(lag.Pods[pod], "pod %s: %srestart it; its Linkerd proxy %s", pod)
		}
	}
}

// recordDelivery sets Rotation.Delivered once a container that starts would load the phase's roots, and reports whether
// it changed s. After a theft, an absent agent or a blocked copy delays that only briefly.
func recordDelivery(in *phaseInput, s *document.DomainState, gates []Gate) bool {
	r := in.rotation
	awaited := slices.ContainsFunc(gates, func(g Gate) bool { return g.awaitsRoots })
	if !awaited || !r.Delivered.IsZero() || in.doc.Format < document.FormatRestarts || !hasPassed(gates, GateReplicas) {
		return false
	}
	hurries := r.Reason == document.ReasonCompromised && in.now.Sub(r.Since) >= settleTime
	if !hurries && (!filesAreWritten(newPhaseReports(in), gates) || len(in.evidence.Unpublished) > 0) {
		return false
	}
	s.Rotation.Delivered = in.now.UTC()
	return true
}
