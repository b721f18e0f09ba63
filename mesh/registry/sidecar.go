package registry

import (
	"cmp"
	"encoding/json/v2"
	"maps"
	"slices"

	"k8s.io/apimachinery/pkg/labels"

	"github.com/chancery-project/chancery/policy"
)

// Sidecars is Istio's kind, of which only outboundTrafficPolicy applies. An invalid Sidecar counts as REGISTRY_ONLY,
// because its author may have meant that.
var Sidecars = &Kind{
	Group: "networking.istio.io", Kind: "Sidecar", Resource: "sidecars", Versions: []string{"v1", "v1beta1", "v1alpha3"},
	Parse: parseSidecar, Persist: true, Close: func(*Object, []byte) any { return &Sidecar{Mode: RegistryOnly} },
}

// The modes of outboundTrafficPolicy.
const RegistryOnly, AllowAny = "REGISTRY_ONLY", "ALLOW_ANY"

// Sidecar is the Value of a Sidecar. Its mode is empty without an outboundTrafficPolicy.
type Sidecar struct {
	Mode   string
	Labels map[string]string
}

func parseSidecar(o *Object, data []byte) (any, []policy.Problem) {
	var spec struct {
		Selector struct {
			Labels map[string]string `json:"labels"`
		} `json:"workloadSelector"`
		Outbound *struct {
			Mode  string `json:"mode"`
			Proxy any    `json:"egressProxy"`
		} `json:"outboundTrafficPolicy"`
		Ingress any `json:"ingress"`
		Egress  any `json:"egress"`
		Pool    any `json:"inboundConnectionPool"`
	}
	// The reader first collects its warnings in a scratch object. They are returned as errors.
	r := &entryReader{object: new(Object)}
	if !r.strictSpec(data, &spec, "the Sidecar is invalid") {
		return nil, r.object.Warnings
	}
	s := &Sidecar{Labels: spec.Selector.Labels}
	if _, err := labels.ValidatedSelectorFromSet(s.Labels); err != nil {
		r.warn("spec.workloadSelector.labels", "%.200s", err)
	}
	if p := spec.Outbound; p != nil {
		s.Mode = cmp.Or(p.Mode, RegistryOnly) // as in Istio
		if (s.Mode != RegistryOnly && s.Mode != AllowAny) || p.Proxy != nil {
			r.warn("spec.outboundTrafficPolicy", "must have only the mode %s or %s", RegistryOnly, AllowAny)
		}
	}
	if len(r.object.Warnings) > 0 {
		return nil, r.object.Warnings
	}
	// From here on, warnings are only warnings. An egress to all hosts restricts nothing, so it gets none.
	r.object = o
	others := map[string]any{"ingress": spec.Ingress, "egress": spec.Egress, "inboundConnectionPool": spec.Pool}
	for _, name := range slices.Sorted(maps.Keys(others)) {
		if text, _ := json.Marshal(others[name]); others[name] != nil && string(text) != `[{"hosts":["*/*"]}]` {
			r.warn("spec."+name, "is not enforced: only outboundTrafficPolicy applies")
		}
	}
	return s, nil
}
