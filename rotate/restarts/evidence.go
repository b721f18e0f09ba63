package restarts

import (
	"cmp"
	"fmt"
	"maps"
	"slices"
	"time"

	"github.com/chancery-project/chancery/ca/document"
	"github.com/chancery-project/chancery/ca/document/wait"
	"github.com/chancery-project/chancery/ca/statusrecord"
	"github.com/chancery-project/chancery/internal/clock"
	"github.com/chancery-project/chancery/internal/collect"
	"github.com/chancery-project/chancery/internal/text"
	"github.com/chancery-project/chancery/kube/reload"
	"github.com/chancery-project/chancery/rotate/phases"
)

// Evidence tells the gates, the plans and the status about the pods. It is safe for concurrent use.
type Evidence struct {
	surveyor *surveyor
	progress *progress
}

// Report implements phases.Restarts.
func (e *Evidence) Report(state *document.DomainState, now time.Time) (out phases.RestartsReport) {
	s := e.surveyor.survey(state, now)
	r := state.Rotation
	leavesBlocked := slices.Contains(r.Skips(), wait.AbsentConsumers)
	out.Covered = map[string]bool{}
	all := e.progress.all()
	keys := slices.AppendSeq(slices.Collect(maps.Keys(all)), maps.Keys(s.owners)) // an owner may have no pod just now
	slices.SortFunc(keys, compareKeys)
	var moving []wait.Wait
	var left estimate
	for _, key := range slices.Compact(keys) {
		o := s.owner(key)
		x := e.progress.follow(all[key], o, now) // a pod may have left since the last pass
		for _, p := range o.pods {
			out.Covered[p.Key()] = asks(p, s.snapshot.Namespaces)
		}
		out.AwaitsRoots = out.AwaitsRoots || slices.ContainsFunc(o.asking, func(a *asking) bool { return a.awaitsRoots })
		lagging := collect.Filter(o.asking, func(a *asking) bool { return a.rotation.why != "" })
		behind := len(lagging)
		if x.restart.rotation == r.ID && (len(o.asking) > 0 || o.size() == 0) {
			behind++
		}
		missing := max(0, x.restart.size-o.size())
		out.Total += max(behind, missing+collect.Count(o.asking, func(a *asking) bool { return a.roots || a.linkerd }))
		if behind == 0 {
			continue
		}
		w, progresses := describe(s, o, lagging, x)
		switch {
		case progresses:
			moving = append(moving, w)
			left.add(o, behind, latestFrom(lagging).Sub(now))
		case leavesBlocked:
			continue
		default:
			out.Waits = append(out.Waits, w)
		}
		out.Lagging += behind
	}
	out.Responding = len(moving) > 0
	for _, w := range moving {
		w.Expected = now.Add(left.length(s.config.Settings))
		out.Waits = append(out.Waits, w)
	}
	if s.err != nil {
		out.Responding = false
		out.Waits = nil
		if !leavesBlocked {
			out.Waits = []wait.Wait{{
				Why:    "cannot tell which pods must restart: " + text.Shorten(s.err.Error(), 300),
				Remedy: "check the server's access to the API server with `chancery doctor`",
			}}
		}
	}
	return out
}

// latestFrom returns when the last of the pods may be evicted, as far as that is known.
func latestFrom(all []*asking) (last time.Time) {
	for _, a := range all {
		last = clock.Later(last, a.rotation.from)
	}
	return last
}

// describe returns the wait for an owner, and whether its restarts make progress by themselves.
func describe(s *survey, o *owner, lagging []*asking, x ownerProgress) (_ wait.Wait, progresses bool) {
	toGo := text.Count(len(lagging), "pod") + " to restart"
	if r := x.restart; r.hasFailed(s.now) {
		remedy := "find the cause with `kubectl describe pod -n " + o.namespace + "`"
		return stuck(o, "its restart has failed: "+r.String(), remedy), false
	} else if !r.began.IsZero() {
		why := fmt.Sprintf("replacing pod %s (%s)", r.pod, r.lacks)
		if len(lagging) > 0 {
			why += "; then " + toGo
		}
		return waitFor(o, why, "let the restarts finish"), !r.hasStalled(s.now)
	}
	a := cmp.Or(collect.Find(lagging, func(a *asking) bool { return a.obstacle == "" }), lagging[0])
	why := fmt.Sprintf("%s; pod %s %s", toGo, a.Name, a.rotation.why)
	switch other := x.heldBy(o, a, s.now); {
	case a.Finishes:
		return waitFor(o, why+", and runs to completion", "let it finish"), false
	case a.rotation.from.IsZero(): // a restart would not help yet
	case a.obstacle != "":
		return stuck(o, why+"; "+a.obstacle, "correct that, or restart it yourself"), false
	case other != nil:
		return waitFor(o, why+", but pod "+other.Name+" is not ready", "let that pod become ready, or correct it"), false
	case x.refusal != x.lastingRefusal(s.now):
		return waitFor(o, why+"; "+x.refusal, "if that lasts, correct it, or restart the pods yourself"), false
	case x.refusal != "":
		return stuck(o, why+"; "+x.refusal, "correct that, or restart it yourself"), false
	}
	return waitFor(o, why, "let the restarts finish"), a.obstacle == ""
}

// stuck returns the wait for an owner that needs action.
func stuck(o *owner, why, remedy string) wait.Wait {
	w := waitFor(o, statusrecord.NeedsAction+why, remedy)
	w.LastResort = "as a last resort, give its pods the annotation " + reload.Annotation + "=" + reload.None +
		"; then they may lose their connections until they restart"
	return w
}

func waitFor(o *owner, why, remedy string) wait.Wait {
	return wait.Wait{Who: o.ownerKey.String(), Why: o.ownerKey.String() + ": " + why, Remedy: remedy}
}

// Failure implements phases.Restarts.
func (e *Evidence) Failure(r *document.Rotation, now time.Time) (latest time.Time, what string) {
	for key, x := range e.progress.all() {
		if x.restart.rotation == r.ID && x.restart.hasFailed(now) && x.restart.deadline.After(latest) {
			latest = x.restart.deadline
			what = key.String() + ": " + x.restart.String()
		}
	}
	return latest, what
}
