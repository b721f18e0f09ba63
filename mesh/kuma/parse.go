package kuma

import (
	"bytes"
	"cmp"
	"encoding/json/jsontext"
	"encoding/json/v2"
	"fmt"
	"maps"
	"slices"
	"time"

	"github.com/chancery-project/chancery/internal/collect"
	"github.com/chancery-project/chancery/internal/text"
	"github.com/chancery-project/chancery/internal/yamldoc"
	"github.com/chancery-project/chancery/mesh/registry"
	"github.com/chancery-project/chancery/policy"
)

// Group is the API group of Kuma's CRDs.
const Group = "kuma.io"

var versions = []string{"v1alpha1"}

// Kuma's kinds.
var (
	ExternalServices = &registry.Kind{
		Group: Group, Kind: "ExternalService", Resource: "externalservices", Versions: versions, ClusterScoped: true,
		Parse: parseExternal, Close: closeExternal, Persist: true,
	}
	TrafficPermissions = &registry.Kind{
		Group: Group, Kind: "TrafficPermission", Resource: "trafficpermissions", Versions: versions,
		ClusterScoped: true, Parse: parsePermission, Close: closePermission, Persist: true,
	}
	MeshTrafficPermissions = &registry.Kind{
		Group: Group, Kind: "MeshTrafficPermission", Resource: "meshtrafficpermissions", Versions: versions,
		Parse: parseMeshPermission, Close: closeMeshPermission, Persist: true,
	}
	Dataplanes = &registry.Kind{
		Group: Group, Kind: "Dataplane", Resource: "dataplanes", Versions: versions, Parse: parseDataplane,
		Close: closeDataplane, Persist: true, FilesOnly: true,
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
	return collect.Find(Kinds, func(k *registry.Kind) bool { return k.Kind == name })
}

// meta is the metadata that the parsed form of each kind embeds.
type meta struct {
	Mesh    string
	Created time.Time
	// Universal marks the format without metadata, which only files can have.
	Universal bool
	// Closed marks the stand-in for an object that is invalid or unsupported.
	Closed bool
}

func (m meta) head() meta { return m }

// describe names an object as what decides access.
func (m meta) describe(kind *registry.Kind, name string) string {
	if m.Closed {
		return "invalid " + kind.Kind + " " + name
	}
	return kind.Kind + " " + name
}

// anyMesh is the mesh of an invalid object whose mesh cannot be read.
const anyMesh = "*"

// Bounds of one object. Decoding takes many times the memory of the text.
const (
	maxProblems    = 20
	maxObjectBytes = 3 << 19
	maxValues      = 100_000
)

// parser collects the errors and warnings of one object.
type parser struct {
	meta
	object *registry.Object
	labels map[string]string
	// prefix is the path of the spec.
	prefix             string
	problems, warnings []policy.Problem
}

func (p *parser) fail(field, format string, args ...any) {
	if len(p.problems) < maxProblems {
		p.problems = append(p.problems, policy.Problem{Field: p.prefix + field, Message: fmt.Sprintf(format, args...)})
	}
}

// warn records a field of the spec that does not have the effect that it has in Kuma.
func (p *parser) warn(field, format string, args ...any) { p.warnAt(p.prefix+field, format, args...) }

func (p *parser) warnLabel(key, format string, args ...any) {
	if field := "labels[" + key + "]"; p.Universal {
		p.warnAt(field, format, args...)
	} else {
		p.warnAt("metadata."+field, format, args...)
	}
}

func (p *parser) warnAt(field, format string, args ...any) {
	if len(p.warnings) < maxProblems {
		p.warnings = append(p.warnings, policy.Problem{Field: field, Message: fmt.Sprintf(format, args...)})
	}
}

// result returns the errors if there are any. Otherwise it stores the warnings in the object, and returns the value.
func (p *parser) result(value any) (any, []policy.Problem) {
	if len(p.problems) > 0 {
		return nil, p.problems
	}
	p.object.Warnings = append(p.object.Warnings, p.warnings...)
	return value, nil
}

var (
	// validName is also valid in a host name, with room for a suffix.
	validName       = text.NewPattern(`^[a-z0-9]([a-z0-9_.-]{0,228}[a-z0-9])?$`)
	validObjectName = text.NewPattern(`^[a-z0-9_.-]{1,253}$`)
)

// isUniversal reports whether a document has the universal format. That format has no namespace to limit its author,
// so an object of a cluster never has it.
func isUniversal(o *registry.Object, top object) bool {
	return o.Cluster == registry.Files && top["type"] != nil && top["metadata"] == nil
}

// setMesh sets the object's mesh from the value of its field mesh, or else from its label. The two must agree.
func (p *parser) setMesh(field string) {
	label := p.labels[meshTag]
	p.Mesh = cmp.Or(field, label, "default")
	if label != "" && label != p.Mesh {
		p.fail("mesh", "is %.80q, but the label %s is %.80q", field, meshTag, label)
	} else if !validObjectName.MatchString(p.Mesh) {
		p.fail("mesh", "%.80q is not a valid name", p.Mesh)
	}
}

// tooLarge reports whether a document exceeds maxObjectBytes or maxValues.
func tooLarge(data []byte) bool {
	if len(data) > maxObjectBytes {
		return true
	}
	d := jsontext.NewDecoder(bytes.NewReader(data), jsontext.AllowDuplicateNames(true), jsontext.AllowInvalidUTF8(true))
	for range maxValues {
		if _, err := d.ReadToken(); err != nil {
			return false
		}
	}
	return true
}

// decode reads an object's spec, and rejects unknown fields in and beside it. In the universal format, the spec of an
// inline kind is at the top of the document.
func decode(o *registry.Object, data []byte, inline bool, spec any) *parser {
	p := &parser{object: o}
	if tooLarge(data) {
		p.fail("", "is too large: the limits are %d KiB and %d keys and values", maxObjectBytes>>10, maxValues)
		return p
	}
	var head struct {
		APIVersion string            `json:"apiVersion"`
		Mesh       string            `json:"mesh"`
		Labels     map[string]string `json:"labels"`
		Created    time.Time         `json:"creationTime"`
	}
	if err := json.Unmarshal(data, &head); err != nil {
		p.fail("", "%.300s", yamldoc.DecodingError(err))
		return p
	}
	top := members(data)
	p.Created = o.Created
	p.labels = o.Labels
	p.Universal = isUniversal(o, top)
	nameField := "metadata.name"
	envelope := []string{"apiVersion", "kind", "metadata", "mesh", "status"}
	if p.Universal {
		p.Created = head.Created
		p.labels = head.Labels
		nameField = "name"
		envelope = []string{"type", "name", "mesh", "labels", "creationTime", "modificationTime", "kri", "status"}
	} else if want := Group + "/" + versions[0]; head.APIVersion != "" && head.APIVersion != want {
		p.fail("apiVersion", "is %.80q; expected %s", head.APIVersion, want)
	}
	p.setMesh(head.Mesh)
	if o.Kind.Kind == "ExternalService" && !validName.MatchString(o.Name.Name) {
		p.fail(nameField, "must be 1 to 230 lower-case letters, digits, '-', '_' and '.'")
	} else if !validObjectName.MatchString(o.Name.Name) {
		p.fail(nameField, "must be 1 to 253 lower-case letters, digits, '-', '_' and '.'")
	}
	if effect, set := p.labels[effectTag]; set && (effect != dryRun || o.Kind.Kind != "MeshTrafficPermission") {
		p.warnLabel(effectTag, "is ignored, as in Kuma: only a MeshTrafficPermission with the value shadow is a dry run")
	}
	for _, key := range envelope {
		delete(top, key)
	}
	body := top["spec"]
	if p.Universal && inline {
		body, _ = json.Marshal(top, json.Deterministic(true)) // its members are valid
	} else {
		delete(top, "spec")
		if body == nil {
			p.fail("spec", "is required")
			return p
		}
		for _, key := range slices.Sorted(maps.Keys(top)) {
			p.fail("", "unknown field %.80q beside spec", key)
		}
		p.prefix = "spec."
	}
	if err := json.Unmarshal(body, spec, json.RejectUnknownMembers(true)); err != nil {
		p.problems = append(p.problems, policy.Problem{
			Field: p.prefix[:max(len(p.prefix)-1, 0)], Message: fmt.Sprintf("%.300s", yamldoc.DecodingError(err)),
		})
	} else {
		p.warnUnquoted(body)
	}
	return p
}

// warnUnquoted warns about tags whose values are not strings. What was written is lost: YAML reads 1.0 as 1.
func (p *parser) warnUnquoted(spec []byte) {
	d := jsontext.NewDecoder(bytes.NewReader(spec))
	for token, err := d.ReadToken(); err == nil; token, err = d.ReadToken() {
		if kind := token.Kind(); (kind != '0' && kind != 't' && kind != 'f') || len(p.warnings) == maxProblems {
			continue
		}
		value := token.String()
		at := d.StackPointer()
		if slices.Contains([]string{"tags", "match", "labels"}, at.Parent().LastToken()) {
			p.warn(fmt.Sprintf("%.200s[%.80s]", yamldoc.FieldPath(at.Parent()), at.LastToken()),
				"is not quoted, and is read as %.80q; Kuma accepts only strings", value)
		}
	}
}

// MeshOf returns the mesh of an object of Kinds, or "default" if that cannot be read.
func MeshOf(o *registry.Object) string {
	if v, ok := o.Value.(interface{ head() meta }); ok && v.head().Mesh != anyMesh {
		return v.head().Mesh
	}
	return "default"
}
