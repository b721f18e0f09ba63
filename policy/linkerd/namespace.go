package linkerd

import (
	"encoding/json/v2"
	"fmt"

	"github.com/chancery-project/chancery/internal/yamldoc"
)

// KindNamespace is Kubernetes' Namespace. It is a policy object only while it has one of the annotations that set
// defaults.
const KindNamespace = "Namespace"

// Namespace is the Spec of a Namespace.
type Namespace struct {
	// Annotations apply to each workload that lacks an annotation of the same name.
	Annotations map[string]string
}

type namespaceObject struct {
	APIVersion string `json:"apiVersion"`
	Kind       string `json:"kind"`
	Metadata   struct {
		Name        string         `json:"name"`
		Annotations map[string]any `json:"annotations"`
	} `json:"metadata"`
}

// readNamespace returns a Namespace's name and the annotations that set defaults. YAML makes a number of an unquoted
// port, which is read as written.
func readNamespace(data []byte) (name string, defaults map[string]string) {
	var o namespaceObject
	if json.Unmarshal(data, &o) != nil || o.APIVersion != "v1" || o.Kind != KindNamespace {
		return "", nil
	}
	defaults = map[string]string{}
	for _, key := range annotations {
		if value := o.Metadata.Annotations[key]; value != nil {
			defaults[key] = fmt.Sprint(value)
		}
	}
	return o.Metadata.Name, defaults
}

func isNamespace(d yamldoc.Document) bool { return d.APIVersion == "v1" && d.Kind == KindNamespace }

// NamespaceJSON returns a Namespace reduced to the annotations that set defaults, or nil if it has none.
func NamespaceJSON(name string, all map[string]string) []byte {
	o := namespaceObject{APIVersion: "v1", Kind: KindNamespace}
	o.Metadata.Name = name
	o.Metadata.Annotations = map[string]any{}
	for _, key := range annotations {
		if value, ok := all[key]; ok {
			o.Metadata.Annotations[key] = value
		}
	}
	if len(o.Metadata.Annotations) == 0 {
		return nil
	}
	data, _ := json.Marshal(o, json.Deterministic(true)) // the strings were decoded from JSON
	return data
}

// namespaceDefaults parses a Namespace. An invalid annotation is a warning and not an error: it has the same closing
// effect as on a pod, and no earlier version replaces it.
func (p *parser) namespaceDefaults(name string, defaults map[string]string) {
	p.out.Ref = namespaceRef(name)
	p.out.Target.Namespace = name
	p.out.Spec = &Namespace{Annotations: defaults}
	p.namespace("metadata.name", name)
	for _, why := range p.settings.podDefaults(nil, defaults).warnings {
		p.warn("metadata.annotations", "%s", why)
	}
}
