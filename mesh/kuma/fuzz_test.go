package kuma

import (
	"bytes"
	"encoding/json"
	"errors"
	"testing"

	"github.com/chancery-project/chancery/internal/yamldoc"
	"github.com/chancery-project/chancery/mesh"
	"github.com/chancery-project/chancery/mesh/registry"
)

// Any object is valid or has errors, and compiles to the same destinations each time, which agents can decode.
func FuzzObjects(f *testing.F) {
	const head = "{apiVersion: kuma.io/v1alpha1, kind: MeshTrafficPermission, metadata: {name: p, namespace: kuma-system}, "
	for _, seed := range []string{
		head + "spec: {from: [{targetRef: {kind: MeshSubset, tags: {a: b}}, default: {action: Deny}}]}}",
		head + "spec: {rules: [{default: {allow: [{spiffeID: {type: Prefix, value: 'spiffe://td/ns/a'}}]}}]}}",
		head + "spec: {targetRef: null, from: [null]}}",
		"{type: TrafficPermission, name: p, sources: [{match: {kuma.io/service: '*'}}], " +
			"destinations: [{match: {kuma.io/service: db}}]}",
		"{type: Dataplane, name: a, networking: {inbound: [{tags: {kuma.io/service: a}}]}}",
		"{type: ExternalService, name: a, tags: {kuma.io/service: db}, " +
			"networking: {address: '[::1]:1', tls: {enabled: true, caCert: {inline: AA==}}}}",
	} {
		f.Add(seed)
	}
	const service = "{type: ExternalService, name: db, tags: {kuma.io/service: db}, networking: {address: 'db:1'}}\n---\n"
	f.Fuzz(func(t *testing.T, text string) {
		docs, _ := yamldoc.Read([]byte(service + text))
		in := Input{Config: Config{Mode: Enforce}, TrustDomains: []string{"td"}}
		for _, d := range docs {
			if KindOf(d) == nil {
				continue
			}
			if o := registry.Decode(registry.Files, KindOf(d), d.JSON, "default"); len(o.Errors) == 0 || o.Closed {
				in.Objects = append(in.Objects, o)
			}
		}
		first, err := json.Marshal(Compile(in).Destinations)
		if err := errors.Join(err, json.Unmarshal(first, new([]*mesh.Destination))); err != nil {
			t.Fatal(err)
		}
		if second, _ := json.Marshal(Compile(in).Destinations); !bytes.Equal(first, second) {
			t.Errorf("replicas would disagree:\n%s\n%s", first, second)
		}
	})
}
