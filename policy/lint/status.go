package lint

import (
	"fmt"
	"slices"
	"strings"

	"k8s.io/apimachinery/pkg/labels"

	"github.com/chancery-project/chancery/kube/dataplane"
	"github.com/chancery-project/chancery/policy"
	"github.com/chancery-project/chancery/policy/istio"
	"github.com/chancery-project/chancery/policy/linkerd"
)

// statuses reports the warnings from parsing and attaching the objects.
func (l *linter) statuses() {
	read := map[policy.Ref][]policy.Problem{}
	for _, o := range l.Objects {
		read[o.Ref] = o.Warnings
		for _, w := range o.Warnings {
			l.add(Reading, o.Ref, w.Field, w.Message)
		}
	}
	for _, s := range l.Statuses {
		for _, p := range s.Unresolved {
			l.add(Unresolved, s.Ref, p.Field, p.Message)
		}
		for _, w := range s.Warnings {
			if !hasOwnLint(s.Ref, w) && !slices.Contains(read[s.Ref], w) {
				l.add(Ignored, s.Ref, w.Field, w.Message)
			}
		}
		if s.Accepted && len(l.Workloads) > 0 && SelectsNothing(s) && !l.selectsWaypoint(s.Ref) {
			l.add(Unattached, s.Ref, "", l.whyUnattached(s.Ref))
		}
	}
}

// whyUnattached tells a Server that names a missing port from an object whose selector matches nothing.
func (l *linter) whyUnattached(ref policy.Ref) string {
	if s, isServer := l.objects[ref].Spec.(*linkerd.Server); isServer && s.PortName != "" {
		for _, w := range l.Workloads {
			if w.Namespace == ref.Namespace && s.Pods.Matches(labels.Set(w.Labels)) {
				return fmt.Sprintf("no workload that it selects, such as %s, has a port named %q", w, s.PortName)
			}
		}
	}
	return "it selects no known workload"
}

// selectsWaypoint reports whether an object selects the pods of a waypoint, at whose ztunnel it applies.
func (l *linter) selectsWaypoint(ref policy.Ref) bool {
	return l.objects[ref].Target.Labels[dataplane.OwnProxyLabel] == string(dataplane.Waypoint)
}

// hasOwnLint reports whether another lint already covers a status warning, because that is about an unattached Istio
// object or an inexpressible field.
func hasOwnLint(ref policy.Ref, w policy.Problem) bool {
	unattached := w.Field == "" && strings.HasPrefix(w.Message, "attached to nothing")
	aboutRules := ref.Kind != istio.KindPeer && w.Field != "metadata.name"
	return ref.Group == "" && (unattached || aboutRules)
}

// SelectsNothing reports whether an object applies to no workload for lack of a matching one. That excludes Linkerd's
// authentications and Namespaces, which have no target, and objects whose status gives another reason.
func SelectsNothing(s policy.Status) bool {
	excused := strings.HasSuffix(s.Ref.Kind, "Authentication") || len(s.Unresolved)+len(s.Warnings) > 0
	return s.Attached == 0 && s.Ref.Kind != "Namespace" && (s.Ref.Group == "" || !excused)
}
