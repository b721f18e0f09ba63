package policy

import (
	"bytes"
	"encoding/json"
	"fmt"
	"strings"
	"testing"
)

const legacyServer = `{apiVersion: chancery.dev/v1, kind: Workload, metadata: {name: cart, namespace: shop},
  serviceAccount: cart, ports: [{port: 8080}]}
---
{apiVersion: policy.linkerd.io/v1beta3, kind: Server, metadata: {name: http, namespace: shop, labels: {tier: web}},
  spec: {podSelector: {}, port: 8080}}
`

func legacyAuthorization(name, client string) string {
	return fmt.Sprintf("---\n{apiVersion: policy.linkerd.io/v1beta1, kind: ServerAuthorization, metadata: {name: %s, "+
		"namespace: shop}, spec: {server: {selector: {matchLabels: {tier: web}}}, client: {%s}}}\n", name, client)
}

func TestConvertChangesNoDecision(t *testing.T) {
	dir := t.TempDir()
	servers := write(t, dir, "servers.yaml", legacyServer)
	config := "--linkerd-config=" + write(t, dir, "linkerd.yaml", "clusterNetworks: [10.7.0.0/16]")
	before := write(t, dir, "old.yaml",
		legacyAuthorization("web", "meshTLS: {serviceAccounts: [{name: web}], identities: ['*.example']}")+
			legacyAuthorization("office", "unauthenticated: true, networks: [{cidr: 10.0.0.0/8, except: [10.7.0.0/24]}]"))
	for _, format := range []string{"yaml", "json"} {
		var out, stderr bytes.Buffer
		cmd := Command("")
		cmd.SetArgs([]string{"convert", before, servers, config, "-o", format})
		cmd.SetOut(&out)
		cmd.SetErr(&stderr)
		if err := cmd.Execute(); err != nil || !strings.Contains(stderr.String(), "Servers that match now") {
			t.Fatal(err, stderr.String())
		}
		after := write(t, dir, "new."+format, out.String())
		if text, code := outputAndCode("check", "--strict", after, servers, config); code != 0 {
			t.Errorf("check of\n%s\n%s", &out, text)
		}
		if text, code := outputAndCode("diff", before, after, "-f", servers, config, "--exit-code"); code != 0 {
			t.Errorf("diff to\n%s\n%s", &out, text)
		}
		// The same diff notices a wider cluster network.
		wider := write(t, dir, "wider."+format, strings.Replace(out.String(), "10.7.0.0/16", "0.0.0.0/0", 1))
		if text, code := outputAndCode("diff", before, wider, "-f", servers, config, "--exit-code"); code != 1 {
			t.Errorf("diff to a wider network:\n%s", text)
		}
	}
}

func TestConvertFailsIfAnObjectIsLeft(t *testing.T) {
	for text, wants := range map[string][]string{
		"": {"no ServerAuthorization found"},
		legacyAuthorization("a", "meshTLS: {unauthenticatedTLS: true}") + legacyAuthorization("b", "unauthenticated: true"): {
			"shop/a was not converted: spec.client.meshTLS.unauthenticatedTLS", "name: b-http", "default cluster networks",
			"1 of 2"},
	} {
		out, code := outputAndCode("convert", write(t, t.TempDir(), "in.yaml", legacyServer+text))
		for _, want := range wants {
			if code != 1 || !strings.Contains(out, want) {
				t.Errorf("exit %d, want 1 and %q in\n%s", code, want, out)
			}
		}
	}
}

func TestDiffShowsLinkerdLabels(t *testing.T) {
	dir := t.TempDir()
	before := write(t, dir, "old.yaml", legacyServer)
	after := write(t, dir, "new.yaml", legacyServer+legacyAuthorization("web", "meshTLS: {identities: [a.example]}"))
	out, _ := outputAndCode("diff", before, after, "--linkerd")
	for _, want := range []string{"shop/cart:8080 from a.example: deny -> allow", "source=10.0.0.0",
		"labels before: srv_group=policy.linkerd.io,srv_kind=server,srv_name=http", "authz_name=web\n"} {
		if !strings.Contains(out, want) {
			t.Errorf("no %q in\n%s", want, out)
		}
	}
	out, _ = outputAndCode("diff", before, after, "-o", "json")
	var r diffJSON
	if err := json.Unmarshal([]byte(out), &r); err != nil || len(r.Changes) == 0 {
		t.Fatal(err, out)
	}
	if c := r.Changes[0]; c.NewLabels["authz_kind"] != "serverauthorization" || c.OldLabels["srv_name"] != "http" {
		t.Errorf("labels %v and %v", c.OldLabels, c.NewLabels)
	}
}

func TestCheckNamesLinkerdObjectAndField(t *testing.T) {
	file := write(t, t.TempDir(), "in.yaml", legacyServer+legacyAuthorization("a", "unauthenticated: true, networks: [{cidr: x}]"))
	want := "ServerAuthorization.policy.linkerd.io shop/a: spec.client.networks[0].cidr: error: invalid network"
	if out, code := outputAndCode("check", file); code != 1 || !strings.Contains(out, want) {
		t.Errorf("exit %d, want 1 and %q in\n%s", code, want, out)
	}
}

func TestCheckWarnsOfInvalidAnnotation(t *testing.T) {
	file := write(t, t.TempDir(), "in.yaml", legacyServer+"---\n{apiVersion: v1, kind: Pod, metadata: {name: db, "+
		"namespace: shop, annotations: {config.linkerd.io/default-inbound-policy: Deny}}, spec: {containers: [{name: a}]}}")
	if out, code := outputAndCode("check", "--strict", file); code != 1 || !strings.Contains(out, "shop/db: annotation") {
		t.Errorf("exit %d, want 1 and a warning in\n%s", code, out)
	}
}
