package control

import (
	"maps"
	"strings"
	"testing"

	"github.com/chancery-project/chancery/internal/yamldoc"
	"github.com/chancery-project/chancery/mesh/registry"
	"github.com/chancery-project/chancery/policy"
	"github.com/chancery-project/chancery/trust/pki/pkitest"
)

func TestAPortIsOpaqueOnlyIfNoServicePortMayCarryHTTPS(t *testing.T) {
	const manifest = `
{apiVersion: v1, kind: Service, metadata: {name: s}, spec: {clusterIP: 10.96.0.7, ports: [
 {name: http, port: 80}, {name: tcp-db, port: 5432}, {name: web, port: 443}, {name: tls, port: 9000},
 {name: tcp-same, port: 9001}]}}
---
{apiVersion: discovery.k8s.io/v1, kind: EndpointSlice, addressType: IPv4,
 metadata: {name: s, labels: {kubernetes.io/service-name: s}},
 ports: [{name: http, port: 8080}, {name: tcp-db, port: 5432}, {name: web, port: 8443}, {name: tls, port: 9000},
  {name: tcp-same, port: 9000}],
 endpoints: [{addresses: [10.1.0.1], targetRef: {kind: Pod, name: p}}]}
---
{apiVersion: v1, kind: Pod, metadata: {name: p}, spec: {containers: [{name: a, image: a}]}}`
	r := registry.New([]string{registry.Files})
	docs := pkitest.Must(yamldoc.Read([]byte(strings.TrimSpace(manifest))))
	r.ReplaceFiles(pkitest.Must(r.ReadDocuments("a.yaml", "shop", docs)))
	want := map[uint16]policy.Protocol{5432: policy.ProtocolOpaque, 8443: policy.ProtocolTLS, 9000: policy.ProtocolTLS}
	if got := nonHTTPPorts(r, "east", "shop", "p"); !maps.Equal(got, want) {
		t.Errorf("got %v, want %v", got, want)
	}
}
