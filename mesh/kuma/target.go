package kuma

import (
	"cmp"
	"maps"
	"slices"
	"strings"
)

// targetRef is a MeshTrafficPermission's reference to what it protects or, in `from`, to clients.
type targetRef struct {
	Kind        string   `json:"kind"`
	Name        string   `json:"name"`
	Namespace   string   `json:"namespace"`
	Mesh        string   `json:"mesh"`
	SectionName string   `json:"sectionName"`
	ProxyTypes  []string `json:"proxyTypes"`
	Tags        Tags     `json:"tags"`
	Labels      Tags     `json:"labels"`
}

// targetKinds go from the least to the most specific. All but Dataplane select by tags.
var targetKinds = []string{"Mesh", "Dataplane", "MeshSubset", "MeshService", "MeshServiceSubset"}

var proxyTypes = []string{"Sidecar", "Gateway"}

// targetFields lists the fields that a reference of each kind may have.
var targetFields = map[string][]string{
	"Mesh":              {"proxyTypes"},
	"Dataplane":         {"name", "labels", "namespace", "sectionName"},
	"MeshSubset":        {"tags", "proxyTypes"},
	"MeshService":       {"name", "labels", "namespace", "sectionName"},
	"MeshServiceSubset": {"name", "tags"},
}

func (t targetRef) namesService() bool {
	return t.Kind == "MeshService" || t.Kind == "MeshServiceSubset"
}

// checkTarget validates a reference.
func (p *parser) checkTarget(field string, t targetRef) {
	allowed, known := targetFields[t.Kind]
	if !known {
		p.fail(field+".kind", "must be one of %s", strings.Join(targetKinds, ", "))
		return
	}
	check := func(name string, isSet bool) {
		if isSet && !slices.Contains(allowed, name) {
			p.fail(field+"."+name, "is not allowed for the kind %s", t.Kind)
		}
	}
	check("name", t.Name != "")
	check("mesh", t.Mesh != "")
	check("tags", len(t.Tags) > 0)
	check("labels", len(t.Labels) > 0)
	check("namespace", t.Namespace != "")
	check("sectionName", t.SectionName != "")
	check("proxyTypes", len(t.ProxyTypes) > 0)

	service := t.namesService()
	if service && len(t.Labels) > 0 && t.Name+t.Namespace != "" {
		p.fail(field+".labels", "cannot be combined with name or namespace")
	} else if service && len(t.Labels) == 0 && !validValue.MatchString(t.Name) {
		p.fail(field+".name", "must be the value of a %s tag", serviceTag)
	}
	if slices.ContainsFunc(t.ProxyTypes, func(s string) bool { return !slices.Contains(proxyTypes, s) }) {
		p.fail(field+".proxyTypes", "may contain only %s", strings.Join(proxyTypes, " and "))
	}
	p.values(field+".tags", t.Tags, validSelector)
}

// resourceField returns a field with which the reference names a MeshService resource instead of a tag, or "".
func (t targetRef) resourceField() string {
	switch {
	case t.Kind != "MeshService":
		return ""
	case len(t.Labels) > 0:
		return "labels"
	case t.Namespace != "":
		return "namespace"
	case t.SectionName != "":
		return "sectionName"
	}
	return ""
}

// selector returns the tags that the reference selects.
func (t targetRef) selector() Tags {
	out := Tags{serviceTag: "*"}
	maps.Copy(out, t.Tags)
	if t.namesService() {
		out[serviceTag] = cmp.Or(t.Name, t.Labels[displayNameTag])
	}
	return out
}

// sources returns the selectors of the clients that an entry of `from` matches. With an unsupported field, an allow
// matches nobody, and a Deny matches both what it does in Kuma and what the field says.
func (p *parser) sources(field string, t targetRef, denies bool) []Tags {
	p.checkTarget(field, t)
	if t.Kind == "Dataplane" {
		p.fail(field+".kind", "Dataplane cannot be a source")
	}
	p.warnUnknownTags(field+".tags", t.Tags, denies)
	if unsupported := t.unsupportedInSource(); unsupported != "" {
		if !denies {
			p.warn(field+"."+unsupported, "is not supported, so this entry allows nobody")
			return nil
		}
		p.warn(field+"."+unsupported, "is not supported, so this Deny may match more clients")
	}

	byTags := t.selector()
	if t.resourceField() == "" {
		return []Tags{byTags}
	}
	service := byTags[serviceTag]
	byResource := Tags{nameTag: cmp.Or(service, "*"), namespaceTag: cmp.Or(t.Namespace, t.Labels[namespaceTag], "*")}
	if service == "" {
		return []Tags{byResource}
	}
	return []Tags{byTags, byResource}
}

// unsupportedInSource returns a field of the reference by which clients cannot be selected, or "".
func (t targetRef) unsupportedInSource() string {
	if field := t.resourceField(); field != "" {
		return field
	}
	if tag, ok := t.Tags[serviceTag]; ok && tag != "*" && tag != t.selector()[serviceTag] {
		return "tags[" + serviceTag + "]" // it contradicts the name
	}
	omitted := func(proxyType string) bool { return !slices.Contains(t.ProxyTypes, proxyType) }
	if len(t.ProxyTypes) > 0 && slices.ContainsFunc(proxyTypes, omitted) {
		return "proxyTypes"
	}
	return ""
}
