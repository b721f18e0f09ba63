package inject

import (
	"strings"
	"testing"

	admissionv1 "k8s.io/api/admission/v1"
	"sigs.k8s.io/yaml"
)

func TestPodsThatCannotBeCaptured(t *testing.T) {
	affinity := func(terms ...string) string {
		for i, term := range terms {
			terms[i] = "{matchExpressions: [{key: kubernetes.io/os, " + term + "}]}"
		}
		return "affinity: {nodeAffinity: {requiredDuringSchedulingIgnoredDuringExecution: {nodeSelectorTerms: [" +
			strings.Join(terms, ", ") + "]}}}"
	}
	const windows, refused, warned = "operator: In, values: [windows]", "refused", "warned"
	for spec, want := range map[string]string{
		"nodeSelector: {kubernetes.io/os: windows}":        refused,
		"nodeSelector: {kubernetes.io/os: linux}":          "",
		affinity(windows):                                  refused,
		affinity("operator: NotIn, values: [linux]"):       refused,
		affinity("operator: NotIn, values: [windows]"):     "",
		affinity(windows, "operator: In, values: [linux]"): "",
		"affinity: {nodeAffinity: {}}":                     "",
		"runtimeClassName: gvisor":                         warned,
		"runtimeClassName: kata-qemu":                      warned,
		"runtimeClassName: nvidia":                         "",
	} {
		r := &admissionv1.AdmissionRequest{Operation: admissionv1.Create}
		r.Kind.Kind = "Pod"
		r.Object.Raw = must(yaml.YAMLToJSON([]byte("spec: {" + spec + "}")))
		_, warnings, err := injector.review(t.Context(), r)
		got := strings.Join(warnings, "; ")
		if err != nil {
			got = strings.Replace(err.Error(), "the proxy needs Linux", refused, 1)
		} else if strings.Contains(got, "will not start") {
			got = warned
		}
		if got != want {
			t.Errorf("%s: got %q, want %q", spec, got, want)
		}
	}
}
