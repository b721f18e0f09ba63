package workloads

import (
	"cmp"
	"regexp"
	"slices"
	"strings"

	"github.com/chancery-project/chancery/internal/collect"
)

// This file finds a workload by the name of one of its pods, which Kubernetes generates from the controller's name.

const (
	// randomPart ends a generated name. It has no vowels, so a word does not pass for it.
	randomPart = `[bcdfghjklmnpqrstvwxz2456789]{5}$`
	// hashDigits are those in which the hash of a Deployment's template is written.
	hashDigits = `[4-9bcdf]`
	// maxGenerated is the length of a generated name whose prefix may have been cut to make room for randomPart.
	maxGenerated = 63
)

// podNames has the forms of pods' names. The first group of each is the name of a controller of one of the kinds. The
// kind "" stands for a workload whose controller is not known.
var podNames = []struct {
	form  *regexp.Regexp
	kinds []string
}{
	{regexp.MustCompile(`^(.+)-` + hashDigits + `{6,10}-` + randomPart), []string{"Deployment", ""}},
	{regexp.MustCompile(`^(.+)-` + randomPart), []string{"DaemonSet", "Job", "ReplicaSet", "ReplicationController"}},
	{regexp.MustCompile(`^(.+)-\d+-` + randomPart), []string{"Job"}}, // with an index
	{regexp.MustCompile(`^(.+)-\d{8}(?:-\d+)?-` + randomPart), []string{"CronJob"}},
	{regexp.MustCompile(`^(.+)-(?:0|[1-9]\d*)$`), []string{"StatefulSet"}},
}

// cutNames has, for each kind, what can remain of the part between a controller's name and randomPart after a cut.
var cutNames = map[string]*regexp.Regexp{
	"Deployment": regexp.MustCompile(`^-` + hashDigits + `{0,10}$`),
	"CronJob":    regexp.MustCompile(`^-\d{0,8}$`),
}

var endsRandomly = regexp.MustCompile(randomPart)

// controllersOf returns the workloads whose controllers could have given a pod its name.
func (x *Index) controllersOf(namespace, pod string) (found []*Workload) {
	for _, f := range podNames {
		m := f.form.FindStringSubmatch(pod)
		if m == nil {
			continue
		}
		for _, by := range []nameKind{byName, byOwner} {
			found = append(found, collect.Filter(x.byName[indexKey{by, namespace, m[1]}],
				func(w *Workload) bool { return slices.Contains(f.kinds, w.kind()) })...)
		}
	}
	if len(found) > 0 || len(pod) != maxGenerated || !endsRandomly.MatchString(pod) {
		return found
	}
	prefix := pod[:len(pod)-5]
	return collect.Filter(x.byNamespace[namespace], func(w *Workload) bool {
		name := cmp.Or(w.owner, w.Name)
		rest, ok := strings.CutPrefix(prefix, name)
		form := cutNames[w.kind()]
		return strings.HasPrefix(name, prefix) || (ok && form != nil && form.MatchString(rest))
	})
}

// kind returns the kind of the workload's controller, or "" if that is not known.
func (w *Workload) kind() string {
	if w.Pod == nil {
		return ""
	}
	return w.Pod.OwnerKind
}
