package kuma

import (
	"testing"

	"github.com/chancery-project/chancery/mesh"
)

func TestLabelsOfTheEgress(t *testing.T) {
	m := &Mesh{in: Input{Egress: &mesh.Egress{Namespace: "edge", ServiceAccount: "egress"}}}
	var pod Workload
	pod.Labels = map[string]string{"tier": "a", namespaceTag: "forged"}
	for label, want := range map[[2]string]fit{
		{"tier", "a"}:            yes,
		{"tier", "b"}:            no,
		{"tier", ""}:             no,
		{namespaceTag, "edge"}:   yes,
		{namespaceTag, "forged"}: no,
		{workloadTag, "egress"}:  yes,
		{zoneTag, "east"}:        maybe,
	} {
		if got := m.labelFit(pod, label[0], label[1]); got != want {
			t.Errorf("%q: got %d, want %d", label, got, want)
		}
	}
}
