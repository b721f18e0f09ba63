package restarts

import (
	"cmp"
	"maps"
	"slices"
	"time"

	"github.com/chancery-project/chancery/health"
	"github.com/chancery-project/chancery/internal/collect"
	"github.com/chancery-project/chancery/kube/reload"
)

// sourceTime is how long a new pod's Certificate may take to appear.
const sourceTime = 5 * time.Minute

// BlockedPrefix starts each result of Evidence.Blocked.
const BlockedPrefix = "its restart is blocked: "

// Problems reports the annotations that cannot take effect, and the restarts that fail or are blocked.
func (e *Evidence) Problems() []health.Finding {
	s := e.surveyNow()
	cases := mistakes(s.snapshot, s.refusal)
	var blocked []string
	stolen := false
	all := e.progress.all()
	for _, o := range s.sorted() {
		for _, a := range o.asking {
			if s.err == nil && a.Value != "" && a.obstacle == "" && !a.roots && !a.linkerd && s.now.Sub(a.Created) > sourceTime {
				cases = append(cases, o.ownerKey.String()+": it loads nothing from Chancery that a restart would renew")
			}
			if why := e.whyBlocked(s, o, a, all[o.ownerKey]); why != "" {
				blocked = append(blocked, why)
				stolen = stolen || s.due(a) == a.rotation
			}
		}
	}
	for _, key := range slices.SortedFunc(maps.Keys(all), compareKeys) {
		if r := all[key].restart; s.err == nil && r.hasFailed(s.now) {
			blocked = append(blocked, key.String()+": its restart has failed: "+r.String())
		}
	}
	return append(ineffective("the annotation "+reload.Annotation, cases),
		health.List("restart.blocked", health.CriticalIf(stolen), "some pods", "cannot be restarted", blocked...)...)
}

func (e *Evidence) surveyNow() *survey {
	c := e.surveyor.config
	return e.surveyor.survey(c.Replica.Document().OrEmpty(c.Domain), time.Now())
}

// whyBlocked says why a pod's restart has long been due in vain, or returns "". It leaves out the pods that a rotation
// in progress waits for, because the gate names those.
func (e *Evidence) whyBlocked(s *survey, o *owner, a *asking, x ownerProgress) string {
	n := s.due(a)
	if n.why == "" || a.Finishes || (n == a.rotation && s.running() != nil) || x.waiting.IsZero() {
		return ""
	}
	why := cmp.Or(a.obstacle, x.refusal)
	if other := x.heldBy(o, a, s.now); why == "" && other != nil {
		why = "pod " + other.Name + " is not ready"
	}
	lasting := (n == a.rotation || a.obstacle != "") && !x.restart.isRecent(s.now)
	if why == "" || (!lasting && s.now.Sub(x.waiting) <= e.progress.timeout) {
		return ""
	}
	return "pod " + a.Key() + " " + n.why + "; " + why
}

// Blocked says why the pod NAMESPACE/NAME needs a restart that it does not get, as the finding or the gate does.
// Otherwise it returns "".
func (e *Evidence) Blocked(pod string) string {
	s := e.surveyNow()
	for _, o := range s.owners {
		a := collect.Find(o.asking, func(a *asking) bool { return a.Key() == pod })
		if a == nil || s.err != nil {
			continue
		}
		x := e.progress.all()[o.ownerKey]
		why := e.whyBlocked(s, o, a, x)
		if x.restart.hasFailed(s.now) {
			why = "that of its owner has failed: " + x.restart.String()
		} else if why == "" && a.rotation.why != "" && s.running() != nil {
			if w, _ := describe(s, o, []*asking{a}, x); w.LastResort != "" { // it needs action
				why = "the rotation waits for " + w.Why
			}
		}
		if why != "" {
			return BlockedPrefix + why
		}
	}
	return ""
}

// ProblemsOfOther reports the annotations that cannot take effect in a cluster whose pods the servers do not restart.
func ProblemsOfOther(name string, c Cluster) []health.Finding {
	return ineffective("the annotation "+reload.Annotation+" in cluster "+name, mistakes(c.Snapshot(), func(string) string {
		return "the servers restart pods only in the cluster that restarts.cluster names"
	}))
}

func ineffective(subject string, cases []string) []health.Finding {
	slices.Sort(cases)
	return health.Warn("reload.ineffective", subject, "cannot take effect", slices.Compact(cases)...)
}

// mistakes describes the annotations that are wrong, or that ask for restarts which the servers refuse.
func mistakes(s Snapshot, refusal func(namespace string) string) (cases []string) {
	for name, value := range s.Namespaces {
		if restart, err := reload.ParseOfNamespace(value); err != nil {
			cases = append(cases, "namespace "+name+": "+err.Error())
		} else if restart && refusal(name) != "" {
			cases = append(cases, "namespace "+name+": "+refusal(name))
		}
	}
	for _, p := range s.Pods {
		why := p.Mistake
		if why == "" && asks(p, nil) {
			why = refusal(p.Namespace)
		}
		if why != "" && p.Deletion.IsZero() {
			cases = append(cases, keyOf(p).String()+": "+why)
		}
	}
	return cases
}
