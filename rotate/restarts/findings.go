package restarts

import (
	"cmp"
	"maps"
	"slices"
	"time"

	"github.com/chancery-project/chancery/health"
	"github.com/chancery-project/chancery/kube/reload"
)

// sourceTime is how long a new pod's Certificate may take to appear.
const sourceTime = 5 * time.Minute

// Problems reports the annotations that cannot take effect, and the restarts that fail or are blocked.
func (e *Evidence) Problems() []health.Finding {
	c := e.surveyor.config
	s := e.surveyor.survey(c.Replica.Document().OrEmpty(c.Domain), time.Now())
	cases := mistakes(s.snapshot, s.refusal)
	var blocked []string
	stolen := false
	all := e.progress.all()
	for _, o := range s.sorted() {
		x := all[o.ownerKey]
		for _, a := range o.asking {
			if s.err == nil && a.Value != "" && a.obstacle == "" && !a.roots && !a.linkerd && s.now.Sub(a.Created) > sourceTime {
				cases = append(cases, o.ownerKey.String()+": it loads nothing from Chancery that a restart would renew")
			}
			// The gate names the pods that a rotation in progress waits for.
			n := s.due(a)
			if n.why == "" || a.Finishes || (n == a.rotation && s.running() != nil) || x.waiting.IsZero() {
				continue
			}
			why := cmp.Or(a.obstacle, x.refusal)
			if other := x.heldBy(o, a, s.now); why == "" && other != nil {
				why = "pod " + other.Name + " is not ready"
			}
			lasting := (n == a.rotation || a.obstacle != "") && !x.restart.isRecent(s.now)
			if why != "" && (lasting || s.now.Sub(x.waiting) > e.progress.timeout) {
				blocked = append(blocked, "pod "+a.Key()+" "+n.why+"; "+why)
				stolen = stolen || n == a.rotation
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
