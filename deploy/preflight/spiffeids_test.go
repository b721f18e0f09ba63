package preflight

import "testing"

func TestTemplatesThatMayNameAnotherAccount(t *testing.T) {
	for rest, want := range map[string]bool{
		"/sa/{{ .PodSpec.ServiceAccountName }}/v1":      false,
		"/app/{{ .PodMeta.Name }}":                      false,
		"/east/sa/admin":                                true,
		`/sa/{{ index .PodMeta.Labels "a.io/name" }}/x`: true,
	} {
		if got := mayNameAnotherAccount("spiffe://{{ .TrustDomain }}/ns/{{ .PodMeta.Namespace }}" + rest); got != want {
			t.Errorf("%s: got %t", rest, got)
		}
	}
}
