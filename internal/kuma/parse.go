// Package kuma implements Kuma's permissions for external services. It parses ExternalService, TrafficPermission,
// MeshTrafficPermission and Dataplane objects, and compiles them into destinations whose endpoints depend on the
// client.
//
// It uses no files, network or clock.
package kuma

import (
	"cmp"
	"encoding/json/jsontext"
	"encoding/json/v2"
	"fmt"
	"maps"
	"regexp"
	"slices"
	"time"

	"github.com/chancery-project/chancery/internal/registry"
	"github.com/chancery-project/chancery/internal/yamldoc"
	"github.com/chancery-project/chancery/policy"
)

// Group is the API group of Kuma's CRDs.
const Group = "kuma.io"

var versions = []string{"v1alpha1"}

// Kuma's kinds.
var (
	ExternalServices = &registry.Kind{
		Group: Group, Kind: "ExternalService", Resource: "externalservices", Versions: versions, ClusterScoped: true,
		Parse: parseExternal, Persist: true,
	}
	TrafficPermissions = &registry.Kind{
		Group: Group, Kind: "TrafficPermission", Resource: "trafficpermissions", Versions: versions,
		ClusterScoped: true,
		Parse:         parsePermission, Persist: true,
	}
	MeshTrafficPermissions = &registry.Kind{
		Group: Group, Kind: "MeshTrafficPermission", Resource: "meshtrafficpermissions", Versions: versions,
		Parse: parseMeshPermission, Persist: true,
	}
	Dataplanes = &registry.Kind{
		Group: Group, Kind: "Dataplane", Resource: "dataplanes", Versions: versions, Parse: parseDataplane,
		Persist: true,
	}
)

// Kinds are all of Kuma's kinds.
var Kinds = []*registry.Kind{ExternalServices, TrafficPermissions, MeshTrafficPermissions, Dataplanes}

// KindOf returns the kind of a document in either of Kuma's formats, or nil.
func KindOf(d yamldoc.Document) *registry.Kind {
	name := d.Kind
	if name == "" {
		var head struct {
			Type string `json:"type"`
		}
		_ = d.DecodePart(&head) // a document without a type is not Kuma's
		name = head.Type
	} else if d.Group() != Group {
		return nil
	}
	for _, k := range Kinds {
		if k.Kind == name {
			return k
		}
	}
	return nil
}

// meta is what all values have.
type meta struct {
	Mesh    string
	Created time.Time
	// Universal marks the format without metadata.
	Universal bool
	Labels    map[string]string
}

func (m meta) head() meta { return m }

// maxProblems bounds the errors of one object.
const maxProblems = 20

// parser collects the errors of one object.
type parser struct {
	meta
	// prefix is the path of the spec.
	prefix   string
	problems []policy.Problem
}

func (p *parser) fail(field, format string, args ...any) {
	if len(p.problems) < maxProblems {
		p.problems = append(p.problems, policy.Problem{Field: p.prefix + field, Message: fmt.Sprintf(format, args...)})
	}
}

// result returns what Kind.Parse returns.
func (p *parser) result(value any) (any, []policy.Problem) {
	if len(p.problems) > 0 {
		return nil, p.problems
	}
	return value, nil
}

var validName = regexp.MustCompile(`^[a-z0-9]([a-z0-9_.-]{0,228}[a-z0-9])?$`)

// decode reads an object's spec, and rejects unknown fields in it. In the universal format, the spec of an inline kind
// is at the top of the document.
func decode(o *registry.Object, data []byte, inline bool, spec any) *parser {
	var head struct {
		APIVersion string            `json:"apiVersion"`
		Type       string            `json:"type"`
		Mesh       string            `json:"mesh"`
		Labels     map[string]string `json:"labels"`
		Created    time.Time         `json:"creationTime"`
		Spec       jsontext.Value    `json:"spec"`
	}
	p := &parser{}
	if err := json.Unmarshal(data, &head); err != nil {
		p.fail("", "%.300s", yamldoc.DecodingError(err))
		return p
	}
	p.meta = meta{Mesh: cmp.Or(head.Mesh, o.Labels[meshTag], "default"), Created: o.Created, Labels: o.Labels}
	nameField := "metadata.name"
	if head.Type != "" {
		p.Universal, p.Created, p.Labels, nameField = true, head.Created, head.Labels, "name"
	} else if want := Group + "/" + versions[0]; head.APIVersion != "" && head.APIVersion != want {
		p.fail("apiVersion", "is %.80q; expected %s", head.APIVersion, want)
	}
	if !validName.MatchString(o.Name.Name) {
		p.fail(nameField, "must be 1 to 230 lower-case letters, digits, '-', '_' and '.'")
	}
	var body any = head.Spec
	if p.Universal && inline {
		var fields map[string]jsontext.Value
		_ = json.Unmarshal(data, &fields) // it is a valid object
		for _, key := range []string{"type", "name", "mesh", "labels", "creationTime", "modificationTime", "kri"} {
			delete(fields, key)
		}
		body = fields
	} else if head.Spec == nil {
		p.fail("spec", "is required")
		return p
	} else {
		p.prefix = "spec."
	}
	text, err := json.Marshal(body, json.Deterministic(true))
	if err == nil {
		err = json.Unmarshal(text, spec, json.RejectUnknownMembers(true))
	}
	if err != nil {
		p.problems = append(p.problems, policy.Problem{
			Field: p.prefix[:max(len(p.prefix)-1, 0)], Message: fmt.Sprintf("%.300s", yamldoc.DecodingError(err)),
		})
	}
	return p
}

// Tags are the tags of a service or a client, or a selector of them, in which the value * matches any value.
type Tags map[string]string

// UnmarshalJSON also accepts numbers and booleans, because tags such as `version: 1` are often not quoted.
func (t *Tags) UnmarshalJSON(data []byte) error {
	var raw map[string]jsontext.Value
	if json.Unmarshal(data, &raw) != nil {
		return yamldoc.FieldError("should be a mapping of tags to values")
	}
	*t = Tags{}
	for key, value := range raw {
		text := string(value)
		switch value.Kind() {
		case '{', '[', 'n':
			return yamldoc.FieldError(fmt.Sprintf("tag %.80q should have a string as its value", key))
		case '"':
			if err := json.Unmarshal(value, &text); err != nil {
				return err
			}
		}
		(*t)[key] = text
	}
	return nil
}

var (
	validKey   = regexp.MustCompile(`^[a-zA-Z0-9_.:/-]{1,317}$`)
	validValue = regexp.MustCompile(`^[a-zA-Z0-9_.:-]{1,253}$`)
)

// tags checks tags, or a selector.
func (p *parser) tags(field string, t Tags, selector bool) {
	if len(t) == 0 {
		p.fail(field, "must have at least one tag")
	} else if !selector && t[serviceTag] == "" {
		p.fail(field, "must have the tag %s", serviceTag)
	}
	for _, key := range slices.Sorted(maps.Keys(t)) {
		if !validKey.MatchString(key) {
			p.fail(field, "invalid tag name %.80q", key)
		} else if v := t[key]; !validValue.MatchString(v) && (v != "*" || !selector) {
			p.fail(field+"["+key+"]", "invalid value %.80q; use letters, digits, '-', '_', '.' and ':'", v)
		}
	}
}

// MeshOf returns the mesh of a valid object of Kinds, and otherwise "default".
func MeshOf(o *registry.Object) string {
	if v, ok := o.Value.(interface{ head() meta }); ok {
		return v.head().Mesh
	}
	return "default"
}
