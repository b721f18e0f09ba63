package kuma

import (
	"encoding/json/jsontext"
	"encoding/json/v2"
	"slices"
	"strings"
	"time"

	"github.com/chancery-project/chancery/mesh/registry"
	"github.com/chancery-project/chancery/trust/hostname"
)

// This file builds the closed form of each kind: the stand-in for an invalid object that has no valid version. A
// stand-in grants nothing, and keeps as much of the object's target as can be read, so that a mistake never widens
// access.

// maxTargetBytes bounds the target that is read from an invalid object. A larger one counts as unreadable.
const maxTargetBytes = 4 << 10

// object is a JSON object whose members have not been decoded.
type object map[string]jsontext.Value

// members returns what can be read of a JSON object.
func members(data []byte) (o object) {
	_ = json.Unmarshal(data, &o, jsontext.AllowDuplicateNames(true), jsontext.AllowInvalidUTF8(true))
	return o
}

// text returns a member if it is a short string.
func (o object) text(key string) (s string) {
	o.decode(key, &s)
	return s
}

// decode reads a member into a value. It returns false if the member is too large or has another type.
func (o object) decode(key string, into any) bool {
	return len(o[key]) <= maxTargetBytes && json.Unmarshal(o[key], into, json.RejectUnknownMembers(true)) == nil
}

// closing returns a parser with what can be read of an invalid object's metadata, and the object's spec. inline says
// that the kind's universal format has the spec at the top of the document.
func closing(o *registry.Object, data []byte, inline bool) (*parser, object) {
	var top object
	if !tooLarge(data) {
		top = members(data)
	} else {
		var head struct {
			Type     jsontext.Value `json:"type"`
			Mesh     jsontext.Value `json:"mesh"`
			Metadata jsontext.Value `json:"metadata"`
		}
		_ = json.Unmarshal(data, &head, jsontext.AllowDuplicateNames(true), jsontext.AllowInvalidUTF8(true))
		top = object{"type": head.Type, "mesh": head.Mesh, "metadata": head.Metadata}
	}
	p := &parser{object: o, labels: o.Labels}
	p.Closed = true
	p.Created = o.Created
	p.Universal = isUniversal(o, top)
	if p.Universal {
		labels := members(top["labels"])
		p.labels = map[string]string{}
		for key := range labels {
			p.labels[key] = labels.text(key)
		}
		if top["creationTime"] != nil && !top.decode("creationTime", &p.Created) {
			p.Created = time.Date(9999, 1, 1, 0, 0, 0, 0, time.UTC) // it may be the newest
		}
	}
	p.setMesh(top.text("mesh"))
	if p.problems != nil || (top["mesh"] != nil && top.text("mesh") == "") {
		p.Mesh = anyMesh
	}
	p.problems = nil
	if p.Universal && inline {
		return p, top
	}
	return p, members(top["spec"])
}

// closePermission returns a TrafficPermission without sources. If its destinations are invalid, it outranks every other
// permission for the services that they name, or else for all.
func closePermission(o *registry.Object, data []byte) any {
	p, spec := closing(o, data, true)
	out := &permission{meta: p.meta, Name: o.Name.Name}
	var exact selectors
	if spec.decode("destinations", &exact) {
		out.Destinations = p.selectors("", exact)
		if p.problems == nil {
			return out
		}
	}
	var list []jsontext.Value
	spec.decode("destinations", &list)
	out.Outranks = true
	out.Destinations = nil
	for _, one := range list {
		service := members(members(one)["match"]).text(serviceTag)
		if !validValue.MatchString(service) {
			service = "*"
		}
		out.Destinations = append(out.Destinations, Tags{serviceTag: service})
	}
	if out.Destinations == nil {
		out.Destinations = []Tags{{serviceTag: "*"}}
	}
	return out
}

// closeMeshPermission returns a MeshTrafficPermission that denies everyone. One that clearly has no Deny allows nobody
// instead. Either takes the place of TrafficPermissions, as the valid policy would.
func closeMeshPermission(o *registry.Object, data []byte) any {
	p, spec := closing(o, data, false)
	if p.labels[effectTag] == dryRun {
		return nil
	}
	out := &meshPermission{meta: p.meta, Name: o.Name, DeniesAll: true}
	ok := spec.decode("targetRef", &out.Target)
	p.checkTarget("", out.Target)
	if !ok || p.problems != nil {
		out.Target = targetRef{Kind: "Mesh"}
		ref := members(spec["targetRef"])
		if strings.HasPrefix(ref.text("kind"), "MeshService") && validValue.MatchString(ref.text("name")) {
			out.Target = targetRef{Kind: "MeshService", Name: ref.text("name")}
		}
	}
	var whole meshPermissionSpec
	if scratch := *o; spec != nil && decode(&scratch, data, false, &whole).problems == nil {
		out.DeniesAll = whole.mayDeny()
	}
	return out
}

// mayDeny is false only if the spec has entries, and each of them clearly allows.
func (s *meshPermissionSpec) mayDeny() bool {
	ruleMayDeny := func(r ruleSpec) bool {
		return len(r.Default.Deny) > 0 || len(r.Default.Allow)+len(r.Default.Shadow) == 0
	}
	fromMayDeny := func(f fromSpec) bool { return f.Default.Action != allow && f.Default.Action != shadow }
	empty := len(s.Rules)+len(s.From) == 0
	return empty || slices.ContainsFunc(s.Rules, ruleMayDeny) || slices.ContainsFunc(s.From, fromMayDeny)
}

// closeExternal returns an ExternalService that has no backend, but keeps the names and the address that can be read.
// Without them, its traffic would pass through.
func closeExternal(o *registry.Object, data []byte) any {
	p, spec := closing(o, data, true)
	networking := members(spec["networking"])
	out := &externalService{meta: p.meta, Tags: Tags{serviceTag: members(spec["tags"]).text(serviceTag)}}
	networking.decode("disableHostDNSEntry", &out.NoHost)
	out.Backend.Name = o.Name.Name
	address := networking.text("address")
	if _, rest, ok := strings.Cut(address, "://"); ok {
		address, _, _ = strings.Cut(rest, "/")
	}
	if host, port := p.address("", address); p.problems == nil {
		out.Backend.Address = host
		out.Backend.Port = port
		return out
	}
	if !hostname.IsIP(address) && strings.Contains(address, ":") {
		address = address[:strings.LastIndexByte(address, ':')]
	}
	out.Backend.Address, _ = hostOf(strings.Trim(address, "[]"))
	return out
}

// Unsupported reports whether an object is valid in Kuma, but closes its service because of what its Warnings name.
func Unsupported(o *registry.Object) bool {
	s, ok := o.Value.(*externalService)
	return ok && s.Closed && !o.Closed
}
