package inject

import (
	"fmt"
	"slices"
	"strings"

	corev1 "k8s.io/api/core/v1"
)

// needsOtherOS reports whether a pod cannot run on Linux. The API server has already added the node selector of the
// pod's RuntimeClass.
func needsOtherOS(spec *corev1.PodSpec) bool {
	const linux = string(corev1.Linux)
	selected, ok := spec.NodeSelector[corev1.LabelOSStable]
	if (ok && selected != linux) || (spec.OS != nil && spec.OS.Name != corev1.Linux) {
		return true
	}
	a := spec.Affinity
	if a == nil || a.NodeAffinity == nil || a.NodeAffinity.RequiredDuringSchedulingIgnoredDuringExecution == nil {
		return false
	}
	excludesLinux := func(r corev1.NodeSelectorRequirement) bool {
		listed := slices.Contains(r.Values, linux)
		return r.Key == corev1.LabelOSStable &&
			((r.Operator == corev1.NodeSelectorOpIn && !listed) || (r.Operator == corev1.NodeSelectorOpNotIn && listed))
	}
	terms := a.NodeAffinity.RequiredDuringSchedulingIgnoredDuringExecution.NodeSelectorTerms
	// The terms are alternatives, so each of them must exclude Linux.
	return len(terms) > 0 && !slices.ContainsFunc(terms, func(t corev1.NodeSelectorTerm) bool {
		return !slices.ContainsFunc(t.MatchExpressions, excludesLinux)
	})
}

// sandboxNames occur in the usual names of the RuntimeClasses of gVisor and Kata.
var sandboxNames = []string{"gvisor", "runsc", "kata", "sandbox"}

// sandboxWarnings warns of a RuntimeClass that looks like a sandbox. The pod is not refused, because a name does not
// prove which runtime a node uses. The proxy tests that when it starts.
func sandboxWarnings(spec *corev1.PodSpec) []string {
	class := spec.RuntimeClassName
	if class == nil || !slices.ContainsFunc(sandboxNames, func(s string) bool { return strings.Contains(*class, s) }) {
		return nil
	}
	return []string{fmt.Sprintf("if runtime class %.60q is a sandbox such as gVisor or Kata, the pod cannot have a "+
		"proxy and will not start; remove the class, or label the pod %s=%s", *class, Label, Disabled)}
}
