package reload

import (
	"bytes"
	"cmp"
	"encoding/json"
	"fmt"
	"strings"

	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
)

// manifest is a namespace, a pod, or an object with a pod's template.
type manifest struct {
	Kind     string
	Metadata metav1.ObjectMeta
	Spec     struct {
		corev1.PodSpec
		Template, JobTemplate *manifest
	}
}

// CheckObject returns why the annotation cannot take effect in the JSON of a namespace, a pod, or a workload with a
// pod's template. refusal says why the servers may not evict pods in that namespace, and is "" if that is not known.
func CheckObject(data []byte, refusal string) []string {
	m := new(manifest)
	if !bytes.Contains(data, []byte(Annotation)) || json.Unmarshal(data, m) != nil {
		return nil
	}
	own := ValueOf(m.Metadata.Annotations)
	if m.Kind == "Namespace" {
		if restart, err := ParseOfNamespace(own); err != nil {
			return describe(own, err.Error())
		} else if restart {
			return describe(own, refusal)
		}
		return nil
	}
	outer := "" // the value of an object around the template
	for m.Spec.Template != nil || m.Spec.JobTemplate != nil {
		outer = cmp.Or(outer, ValueOf(m.Metadata.Annotations))
		owner := metav1.OwnerReference{Kind: cmp.Or(m.Kind, "Job"), Controller: new(true)}
		m = cmp.Or(m.Spec.Template, m.Spec.JobTemplate)
		m.Metadata.OwnerReferences = []metav1.OwnerReference{owner} // as its pods will have one
	}
	// Many charts put the same annotations on every object, so one that the template repeats is no mistake.
	if outer != "" && ValueOf(m.Metadata.Annotations) == "" {
		return describe(outer, "it is on the workload itself; move it to the metadata of the pod's template")
	}
	return Check(&corev1.Pod{ObjectMeta: m.Metadata, Spec: m.Spec.PodSpec}, refusal)
}

// Check is CheckObject for a pod. A mistake has its remedy after the last semicolon.
func Check(o *corev1.Pod, refusal string) []string {
	p := ProfileOf(o)
	if r, _ := Parse(p.Value); r.Restart { // the Mistake has any error
		return describe(p.Value, cmp.Or(p.Mistake, refusal))
	}
	return describe(p.Value, p.Mistake)
}

// describe returns the warning for a reason, or none for "".
func describe(value, why string) []string {
	if why == "" {
		return nil
	}
	if !strings.Contains(why, "; ") {
		why += "; remove the annotation"
	}
	return []string{fmt.Sprintf("annotation %s: %.20q has no effect: %s", Annotation, value, why)}
}
