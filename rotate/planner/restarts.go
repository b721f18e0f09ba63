package planner

import (
	"fmt"
	"slices"
	"time"

	"github.com/chancery-project/chancery/ca/document"
	"github.com/chancery-project/chancery/internal/text"
	"github.com/chancery-project/chancery/rotate/phases"
)

// restartPlans foresees the restarts of the pods that have asked for them.
type restartPlans struct {
	config  *Config
	linkerd *LinkerdPods
}

// foresee returns the restarts of the rotation of a request.
func (rp *restartPlans) foresee(doc *document.Document, q Request, now time.Time) (f phases.RestartsForecast) {
	if rp.config.Restarts == nil || !q.replacesRoot() {
		return f
	}
	_, spared := rp.linkerd.crossing(doc, q, now)
	return rp.config.Restarts.Foresee(doc.Of(rp.config.Domain), !spared, now)
}

// restartWaits returns what the gate restarts will wait for, apart from the Linkerd proxies that have not asked.
func restartWaits(forecast phases.RestartsForecast) (f foreseen) {
	add := func(phase document.Phase, round phases.RestartRound, purpose string) {
		if round.Pods > 0 {
			w := f.add(phase, phases.GateRestarts, "Chancery restarts %s %s", text.Count(round.Pods, "pod"), purpose)
			w.Who = "pods that ask for restarts"
			w.Lasts = round.Lasts
			w.Remedy = "let them restart"
		}
	}
	add(document.PhaseDistribute, forecast.ForRoots, "to load the new root")
	add(document.PhaseReissue, forecast.ForLeaves, "to load a certificate under the new root")
	add(document.PhaseRetire, forecast.ForRoots, "to drop the old root")
	for _, w := range forecast.Obstacles {
		w.Phase = string(document.PhaseDistribute)
		w.Gate = phases.GateRestarts
		f = append(f, &w)
	}
	return f
}

// addRestarts adds the restarts to the planned phases.
func addRestarts(all []PlannedPhase, forecast phases.RestartsForecast) {
	for _, w := range restartWaits(forecast) {
		for i := range all {
			if p := &all[i]; string(p.Phase) == w.Phase && w.Lasts > 0 {
				p.WaitsFor = append(slices.Clip(p.WaitsFor), w.Why)
				p.Least = max(p.Least, w.Lasts)
				p.Most += w.Lasts
			}
		}
	}
}

// restartNotes says how many pods a rotation restarts, and how long that takes.
func restartNotes(f phases.RestartsForecast) []string {
	if f.ForRoots.Pods == 0 {
		return nil
	}
	return []string{fmt.Sprintf("Chancery restarts %s, with %d evictions that take about %s in all",
		text.Count(f.ForRoots.Pods, "pod"), 2*f.ForRoots.Pods+f.ForLeaves.Pods,
		text.Duration(2*f.ForRoots.Lasts+f.ForLeaves.Lasts))}
}
