package kuma

import (
	"crypto/ed25519"
	"crypto/rand"
	"crypto/x509"
	"encoding/base64"
	"encoding/json"
	"encoding/pem"
	"fmt"
	"maps"
	"slices"
	"strings"
	"testing"

	"github.com/chancery-project/chancery/internal/yamldoc"
	"github.com/chancery-project/chancery/mesh"
	"github.com/chancery-project/chancery/test/fields"
)

// decision is the class of a field, and a value that shows it.
type decision struct {
	class fields.Class
	// base is the object in which the field is set; by default, that of the kind. value is YAML; by default, some value
	// of the field's type.
	base, value string
	// replaces is a field that is removed from base.
	replaces string
}

func enforced(base, value string) decision { return decision{fields.Enforced, base, value, ""} }

func unsupported(value, replaces string) decision {
	return decision{fields.Unsupported, "", value, replaces}
}

var irrelevant = decision{class: fields.Irrelevant}

// upstream describes a kind. Among the other objects, base lets web reach httpbin.
type upstream struct {
	kind, others, base string
	fields, labels     map[string]decision
}

// irrelevantLabels have no effect on any kind, unless its own table says otherwise.
var irrelevantLabels = []string{
	"gateways.kuma.io/listener-name", "gateways.kuma.io/listener-port", namespaceTag, accountTag, nameTag, portTag,
	"kuma.io/deletion-grace-period-started-at", displayNameTag, effectTag, "kuma.io/env",
	"kuma.io/external-service-name", "kuma.io/instance", "kuma.io/kds-sync", "kuma.io/listener-zoneegress",
	"kuma.io/listener-zoneingress", "kuma.io/managed-by", originTag, roleTag, protocolTag, "kuma.io/proxy-type",
	serviceTag, "kuma.io/unified-name", workloadTag, zoneTag,
}

func certificate(t *testing.T) []byte {
	key := ed25519.NewKeyFromSeed(make([]byte, ed25519.SeedSize))
	der, err := x509.CreateCertificate(rand.Reader, &x509.Certificate{}, &x509.Certificate{}, key.Public(), key)
	if err != nil {
		t.Fatal(err)
	}
	return pem.EncodeToMemory(&pem.Block{Type: "CERTIFICATE", Bytes: der})
}

func externalServiceFields(t *testing.T) upstream {
	const tls = "networking.tls."
	u := upstream{
		kind: "ExternalService", others: dataplanes + allowWeb,
		base: "tags: {kuma.io/service: httpbin}, networking: {address: 'httpbin.example:80', tls: {enabled: true, " +
			"caCert: {file: /ca}, clientCert: {file: /cert}, clientKey: {file: /key}}}",
		fields: map[string]decision{
			"tags":                           enforced("", "{kuma.io/service: other}"),
			"networking.address":             enforced("", "'other.example:80'"),
			"networking.disableHostDNSEntry": enforced("", "true"),
			tls + "enabled":                  enforced("", "false"),
			tls + "allowRenegotiation":       enforced("", "true"),
			tls + "serverName":               enforced("", "other.example"),
			tls + "skipHostnameVerification": enforced("", "true"),
		},
	}
	for _, source := range []string{tls + "caCert.", tls + "clientCert.", tls + "clientKey."} {
		class := fields.Unsupported
		if source == tls+"caCert." {
			class = fields.Enforced
		}
		u.fields[source+"file"] = enforced("", "/other")
		u.fields[source+"secret"] = decision{fields.Enforced, "", "s", source + "file"}
		u.fields[source+"inline"] = decision{class, "", base64.StdEncoding.EncodeToString(certificate(t)), source + "file"}
		u.fields[source+"inlineString"] = decision{class, "", fmt.Sprintf("%q", certificate(t)), source + "file"}
	}
	return u
}

func meshPermissionFields() upstream {
	const (
		target = "targetRef: {kind: MeshService, name: httpbin}"
		source = "from: [{targetRef: {kind: MeshService, name: web}, default: {action: Allow}}]"
		subset = "from: [{targetRef: {kind: MeshSubset, tags: {team: front}}, default: {action: Allow}}]"
	)
	bySubset := "spec: {targetRef: {kind: MeshSubset, tags: {kuma.io/protocol: http}}, " + subset + "}"
	byResource := map[string]decision{
		"namespace": unsupported("default", ""), "sectionName": unsupported("http", ""),
		"mesh": unsupported("default", ""), // Kuma refuses it too
	}
	u := upstream{
		kind: "MeshTrafficPermission", base: "spec: {" + target + ", " + source + "}",
		// The rival comes second, unless labels reorder them.
		others: httpbin + dataplanes +
			mtp("x", target+", "+strings.NewReplacer("web", "backend", "Allow", "Deny").Replace(source)),
		fields: map[string]decision{
			"targetRef.kind":            enforced("", "Dataplane"),
			"targetRef.name":            enforced("", "other"),
			"targetRef.tags":            enforced(bySubset, "{kuma.io/protocol: tcp}"),
			"targetRef.labels":          unsupported("{kuma.io/display-name: httpbin}", "targetRef.name"),
			"targetRef.proxyTypes":      {fields.Irrelevant, bySubset, "[Sidecar]", ""},
			"from.default.action":       enforced("", "Deny"),
			"from.targetRef.name":       enforced("", "backend"),
			"from.targetRef.tags":       enforced(bySubset, "{team: other}"),
			"from.targetRef.labels":     unsupported("{kuma.io/display-name: web}", "from.targetRef.name"),
			"from.targetRef.proxyTypes": {fields.Unsupported, bySubset, "[Gateway]", ""},
			"from.targetRef.kind":       {fields.Enforced, "", "Mesh", "from.targetRef.name"},
		},
		labels: map[string]decision{
			effectTag: enforced("", "shadow"), originTag: enforced("", "global"), displayNameTag: enforced("", "z"),
			roleTag: unsupported("workload-owner", ""),
			zoneTag: {fields.Unsupported, "labels: {kuma.io/origin: zone}, spec: {" + target + ", " + source + "}", "z2", ""},
		},
	}
	for name, d := range byResource {
		u.fields["targetRef."+name] = d
		u.fields["from.targetRef."+name] = d
	}
	for _, list := range []string{"deny", "allow", "allowWithShadowDeny"} {
		at := "rules.default." + list + "."
		base := "spec: {" + rules(list+": [{spiffeID: {type: Exact, value: 'spiffe://"+webID+"'}, "+
			"sni: {type: Exact, value: httpbin.mesh}}]") + "}"
		u.fields[at+"spiffeID.type"] = enforced(base, "Prefix")
		u.fields[at+"spiffeID.value"] = enforced(base, "spiffe://x/y")
		u.fields[at+"sni.value"] = enforced(base, "other.mesh")
		u.fields[at+"sni.type"] = enforced(base, "Exact") // its only value
	}
	return u
}

func dataplaneFields() upstream {
	const base = "networking: {inbound: [{tags: {kuma.io/service: web}}]}"
	u := upstream{
		kind: "Dataplane", others: httpbin + allowWeb, base: base,
		fields: map[string]decision{
			"networking.inbound.tags": enforced("", "{kuma.io/service: other}"),
			"networking.gateway.tags": enforced("networking: {gateway: {tags: {kuma.io/service: web}}}",
				"{kuma.io/service: other}"),
			"networking.gateway.type": {fields.Irrelevant, "networking: {gateway: {tags: {kuma.io/service: web}}}", "", ""},
		},
		labels: map[string]decision{
			namespaceTag: enforced("", "other"), accountTag: enforced("", "other"), workloadTag: enforced("", "other"),
		},
	}
	// A Dataplane's owner chooses its listeners in Kuma, so none of these withholds access.
	for name := range strings.FieldsSeq(`address admin.* advertisedAddress listeners.* outbound.*
		inbound.address inbound.health.* inbound.name inbound.port inbound.protocol inbound.serviceAddress
		inbound.servicePort inbound.serviceProbe.* inbound.state transparentProxying.directAccessServices
		transparentProxying.ipFamilyMode transparentProxying.reachableBackends.* transparentProxying.reachableServices
		transparentProxying.redirectPortInbound transparentProxying.redirectPortOutbound`) {
		u.fields["networking."+name] = irrelevant
	}
	u.fields["metrics.*"] = irrelevant
	u.fields["probes.*"] = irrelevant
	return u
}

func TestEveryUpstreamFieldIsClassified(t *testing.T) {
	for _, u := range []upstream{externalServiceFields(t), meshPermissionFields(), dataplaneFields(), {
		kind: "TrafficPermission", others: httpbin + dataplanes,
		base: "sources: [{match: {kuma.io/service: web}}], destinations: [{match: {kuma.io/service: httpbin}}]",
		fields: map[string]decision{
			"sources.match":      enforced("", "{kuma.io/service: backend}"),
			"destinations.match": enforced("", "{kuma.io/service: other}"),
		},
	}} {
		t.Run(u.kind, func(t *testing.T) {
			var prefix, paths []string
			if u.kind == "MeshTrafficPermission" {
				prefix = []string{"spec"}
			}
			table := tableOf(u.fields)
			for _, line := range fields.File(t, "testdata/"+u.kind+".txt") {
				marked, kind, _ := strings.Cut(line, " ")
				path := strings.ReplaceAll(marked, "[]", "")
				paths = append(paths, path)
				d := u.fields[path]
				d.class = table.Class(path)
				if d.value == "" {
					d.value = map[string]string{"string": "x", "integer": "1", "boolean": "true", "object": "{}"}[kind]
				}
				t.Run(path, func(t *testing.T) { u.check(t, d, prefix, strings.Split(marked, ".")) })
			}
			table.Check(t, paths)

			labels := map[string]decision{meshTag: enforced("", "other")}
			for _, key := range irrelevantLabels {
				labels[key] = decision{class: fields.Irrelevant, value: "shadow"}
			}
			maps.Copy(labels, u.labels)
			tableOf(labels).Check(t, fields.File(t, "testdata/labels.txt"))
			for key, d := range labels {
				t.Run(key, func(t *testing.T) { u.check(t, d, nil, []string{"labels", key}) })
			}
		})
	}
}

func tableOf(all map[string]decision) fields.Table {
	table := fields.Table{}
	for path, d := range all {
		table[path] = d.class
	}
	return table
}

// check sets a field, and compares the effect with its class.
func (u upstream) check(t *testing.T, d decision, prefix, path []string) {
	if d.base == "" {
		d.base = u.base
	}
	object := yamlValue(t, "{type: "+u.kind+", name: web, "+d.base+"}")
	was := compile(t, u.others+"---\n"+jsonText(t, object))
	if d.replaces != "" {
		set(object, slices.Concat(prefix, strings.Split(d.replaces, ".")), nil)
	}
	set(object, slices.Concat(prefix, path), yamlValue(t, d.value))
	o := parse(t, jsonText(t, object))[0]
	is := compileAny(t, u.others+"---\n"+jsonText(t, object))
	same := jsonText(t, was.Destinations) == jsonText(t, is.Destinations)
	switch name := strings.Join(path, "."); {
	case d.class == fields.Unsupported:
		if !reaches(was, web) || reaches(is, web) {
			t.Errorf("web reaches httpbin: %v without the field, %v with it", reaches(was, web), reaches(is, web))
		}
		if len(o.Errors)+len(o.Warnings)+len(is.Warnings) == 0 || (o.Errors != nil) != strings.HasSuffix(name, ".mesh") {
			t.Errorf("errors %v, warnings %v", o.Errors, o.Warnings)
		}
	case o.Errors != nil || Unsupported(o):
		t.Errorf("it is not accepted: %v %v", o.Errors, o.Warnings)
	case same != (d.class == fields.Irrelevant || strings.HasSuffix(name, "sni.type")):
		t.Errorf("the class is %d, and the result is the same: %v", d.class, same)
	}
}

// reaches reports whether a client has an endpoint of any destination.
func reaches(m *Mesh, c mesh.Client) bool {
	return slices.ContainsFunc(m.Destinations, func(d *mesh.Destination) bool {
		return slices.ContainsFunc(d.For(c).Ports, func(p mesh.Port) bool { return len(p.Endpoints) > 0 })
	})
}

// set sets a field, or removes it for nil. It follows the first element of each list, and creates what is missing.
func set(in any, path []string, value any) {
	if list, ok := in.([]any); ok {
		in = list[0]
	}
	object := in.(map[string]any)
	key, isList := strings.CutSuffix(path[0], "[]")
	if len(path) > 1 {
		if object[key] == nil {
			if object[key] = map[string]any{}; isList {
				object[key] = []any{object[key]}
			}
		}
		set(object[key], path[1:], value)
	} else if _, given := value.([]any); isList && !given {
		object[key] = []any{value}
	} else if object[key] = value; value == nil {
		delete(object, key)
	}
}

func yamlValue(t *testing.T, text string) any {
	t.Helper()
	var out struct{ Value any }
	data, err := yamldoc.One([]byte("value: " + text))
	if err == nil {
		err = json.Unmarshal(data, &out)
	}
	if err != nil {
		t.Fatal(err)
	}
	return out.Value
}

func jsonText(t *testing.T, v any) string {
	t.Helper()
	data, err := json.Marshal(v)
	if err != nil {
		t.Fatal(err)
	}
	return string(data) + "\n"
}
