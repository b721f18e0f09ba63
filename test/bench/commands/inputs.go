package main

import (
	"context"
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"time"

	"google.golang.org/protobuf/types/known/durationpb"

	"github.com/chancery-project/chancery/admin/client"
	"github.com/chancery-project/chancery/api/adminv1"
	"github.com/chancery-project/chancery/api/chanceryv1"
	"github.com/chancery-project/chancery/internal/collect"
	"github.com/chancery-project/chancery/test/bench/parts"
)

const (
	namespaces = 10
	policyHead = "---\napiVersion: security.istio.io/v1\nkind: AuthorizationPolicy\n"
)

// writeInputs writes the server's config, and the files that it and the commands read.
func writeInputs(dir string, n int) {
	config := fmt.Sprintf(parts.ServerConfig, "sqlite: state.db", filepath.Join(dir, "jwks.json")) +
		"issuanceLog: log\njwt: {}\n"
	parts.Check(os.Mkdir(filepath.Join(dir, "restored"), 0o700))
	for name, text := range map[string]string{
		"server.yaml": config + "policy: {files: [policies.yaml]}\n" +
			"mesh: {files: [services.yaml], kuma: {mode: report}}\nnaming:\n  rules:\n" +
			repeat(n/10, "  - {service: bench-%[2]d/app-%[1]d, "+
				"identities: [spiffe://cluster.local/ns/bench-%[2]d/sa/app-%[1]d]}\n"),
		"restored/server.yaml": strings.Replace(config, "state.db", "state.db, sealingKey: ../state.key", 1),
		"policies.yaml":        policies(n, "/api/*"),
		"changed.yaml":         policies(n, "/api/v2/*"),
		"workloads.yaml": repeat(n/10, "---\n{apiVersion: chancery.dev/v1, kind: Workload, serviceAccount: app-%[1]d, "+
			"metadata: {name: app-%[1]d, namespace: bench-%[2]d, labels: {app: app-%[1]d}}, ports: [{port: 8080}]}\n"),
		"services.yaml": repeat(n/10, "---\n{apiVersion: v1, kind: Service, "+
			"metadata: {name: app-%[1]d, namespace: bench-%[2]d}, "+
			"spec: {selector: {app: app-%[1]d}, ports: [{name: http, port: 8080}]}}\n"+
			"---\n{apiVersion: networking.istio.io/v1, kind: ServiceEntry, "+
			"metadata: {name: out-%[1]d, namespace: bench-%[2]d}, "+
			"spec: {hosts: [h%[1]d.example.org], resolution: DNS, ports: [{name: tls, number: 443, protocol: TLS}]}}\n"),
		"tests.yaml": "apiVersion: chancery.dev/v1\nkind: PolicyTest\nmetadata: {name: all}\n" +
			"files: [policies.yaml, workloads.yaml]\nassertions:\n" +
			repeat(n/10, "- {to: 'bench-%[2]d/app-%[1]d:8080', from: bench-0/app-0, paths: /api/1, want: allow}\n"),
		"access.log": repeat(n/10, `{"workload": "app-%[1]d", "namespace": "bench-%[2]d", "method": "GET", `+
			`"path": "/api/1", "authority": "a", `+
			`"response_code": 200, "response_code_details": "via_upstream", "upstream_host": "127.0.0.1:8080", `+
			`"downstream_peer_uri_san": "spiffe://cluster.local/ns/bench-0/sa/app-0"}`+"\n"),
		"registrations.yaml": "registrations:\n" +
			repeat(n, "- {spiffeId: /applied/%[1]d, machine: vm-%06[1]d, selectors: [uid:%[2]d]}\n"),
	} {
		parts.Check(os.WriteFile(filepath.Join(dir, name), []byte(text), 0o600))
	}
}

// repeat formats a text n times, with the index and the number of its namespace.
func repeat(n int, format string) string {
	var out []byte
	for i := range n {
		out = fmt.Appendf(out, format, i, i%namespaces)
	}
	return string(out)
}

// policies returns a policy for each namespace, and one for every tenth workload.
func policies(n int, path string) (out string) {
	for i := range namespaces {
		out += fmt.Sprintf(policyHead+"metadata: {name: neighbors, namespace: bench-%d}\n"+
			"spec: {rules: [{from: [{source: {namespaces: [bench-%d]}}]}]}\n", i, (i+1)%namespaces)
	}
	return out + repeat(n/10, policyHead+"metadata: {name: app-%[1]d, namespace: bench-%[2]d}\n"+
		"spec: {selector: {matchLabels: {app: app-%[1]d}}, rules: [{to: [{operation: {paths: ["+path+"]}}], "+
		"from: [{source: {principals: [cluster.local/ns/bench-0/sa/app-0]}}]}]}\n")
}

// addRecords creates a join token and a revocation for each hundred identities, and returns the IDs of a
// registration for each round.
func addRecords(ctx context.Context, conn *client.Conn, n int) (registrations []string) {
	for i := range max(n/100, 2) {
		parts.Must(adminv1.NewMachinesClient(conn).CreateJoinToken(ctx,
			&adminv1.CreateJoinTokenRequest{Name: fmt.Sprint("new-", i), Ttl: durationpb.New(time.Hour)}))
		parts.Must(chanceryv1.NewAdminClient(conn).Revoke(ctx, &chanceryv1.RevokeRequest{
			Predicate: &chanceryv1.Predicate{SpiffeId: fmt.Sprint("spiffe://cluster.local/gone/", i)},
		}))
	}
	list := parts.Must(adminv1.NewRegistrationsClient(conn).ListRegistrations(ctx,
		&adminv1.ListRegistrationsRequest{PageSize: uint32(2 + *rounds)}))
	return collect.Map(list.GetRegistrations()[2:], (*adminv1.RegistrationInfo).GetId) // other work needs the first ones
}
