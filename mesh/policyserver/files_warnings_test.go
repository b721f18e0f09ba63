package policyserver

import (
	"bytes"
	"context"
	"fmt"
	"log/slog"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/chancery-project/chancery/api/chanceryv1"
	"github.com/chancery-project/chancery/internal/yamldoc"
	"github.com/chancery-project/chancery/policy"
)

func TestObjectsThatAreNotEnforcedAreListed(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		w := newFixture(t, &Config{}, map[string]string{"a.yaml": `
--- {apiVersion: policy.linkerd.io/v1alpha1, kind: EgressNetwork, metadata: {name: a}}
--- {apiVersion: networking.istio.io/v1, kind: DestinationRule, metadata: {name: b}}
--- {type: Mesh, name: c}
--- {apiVersion: v1, kind: ConfigMap, metadata: {name: d}}
--- {apiVersion: security.istio.io/v1, kind: AuthorizationPolicy, metadata: {name: e}, spec: {}}
`})
		w.run()
		expect := func(want ...string) {
			t.Helper()
			time.Sleep(time.Minute)
			synctest.Wait()
			resp, err := w.Admin.ListPolicies(context.WithValue(t.Context(), who{}, true), &chanceryv1.ListPoliciesRequest{})
			if err != nil || len(resp.GetTrouble()) > 0 || !slices.EqualFunc(resp.GetWarnings(), want, strings.Contains) {
				t.Errorf("got %v, %v; want the warnings %q", resp, err, want)
			}
		}
		expect("a.yaml:2: EgressNetwork a is not enforced", "DestinationRule b is not enforced: this kind is read from mesh",
			"Mesh c is not enforced")
		w.write("a.yaml", strings.Repeat("--- {type: Mesh, name: c}\n", maxFileWarnings+7))
		expect(append(slices.Repeat([]string{"Mesh c"}, maxFileWarnings), "7 more objects")...)
		if err := os.Remove(filepath.Join(w.dir, "a.yaml")); err != nil {
			t.Fatal(err)
		}
		expect()
	})
}

func TestWarningsAreLoggedOnce(t *testing.T) {
	var log bytes.Buffer
	w := NewWatcher(FilesConfig{Logger: slog.New(slog.NewTextHandler(&log, nil))})
	docs := []yamldoc.Document{
		{APIVersion: "networking.istio.io/v1", Kind: "DestinationRule"},
		{APIVersion: "security.istio.io/v1", Kind: "PeerAuthentication"},
		{APIVersion: "kuma.io/v1alpha1", Kind: "TrafficPermission"},
	}
	for range 2 {
		w.Review("/a/b.yaml", docs, FileSources{Policy: []string{"/a"}, Mesh: []string{"/a/b.yaml"}, KumaOff: true})
	}
	if text := log.String(); strings.Count(text, "\n") != 1 || !strings.Contains(text, "mesh.kuma.mode is off") {
		t.Errorf("logged:\n%s", text)
	}
}

func TestAnInvalidObjectThatRestrictsNothingClosesNothing(t *testing.T) {
	for _, c := range []struct {
		kind, dryRun, spec string
		closes             bool
	}{
		{"AuthorizationPolicy", "true", "action: DENY, rules: [{to: [{operation: {path: [/a]}}]}]", false},
		{"AuthorizationPolicy", "true", "action: CUSTOM, provider: {name: x}, rules: [{}]", false},
		{"AuthorizationPolicy", "false", "action: AUDIT, rule: []", false},
		{"PeerAuthentication", "true", "mtls: {mode: STRICT}", false},
		{"AuthorizationPolicy", "false", "action: DENY, rule: []", true},
		{"AuthorizationPolicy", "no", "action: DENY, rules: [{}]", true},
	} {
		synctest.Test(t, func(t *testing.T) {
			w := newFixture(t, &Config{}, map[string]string{"a.yaml": fmt.Sprintf(`{apiVersion: security.istio.io/v1, kind: %s,
  metadata: {name: a, namespace: istio-system, annotations: {istio.io/dry-run: %q}}, spec: {%s}}`, c.kind, c.dryRun, c.spec)})
			w.run()
			set := w.until("a set", func(s *policy.Set) bool { return s != nil })
			all, _ := w.list()
			if len(set.Authorizations) > 0 != c.closes || all[0].Ignored == c.closes || w.Health.Status().Invalid != 1 {
				t.Errorf("%+v: the set has %d policies, and the status is %+v", c, len(set.Authorizations), all)
			}
		})
	}
}

func TestWhatHasNoEffectIsAFinding(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		meshConfig := filepath.Join(t.TempDir(), "mesh")
		text := "{outboundTrafficPolicy: {mode: REGISTRY_ONLY}, meshMTLS: {minProtocolVersion: TLSV1_3}, accessLogFile: a}"
		if err := os.WriteFile(meshConfig, []byte(text), 0o600); err != nil {
			t.Fatal(err)
		}
		w := newFixture(t, &Config{MeshConfig: meshConfig}, map[string]string{
			"kustomization.yaml": "resources: [a.yaml]", "renovate.json": "{}",
			"forgotten.yaml": authorization("shop", "b", "DENY", "td/x"), "a.yaml": `
--- {apiVersion: networking.istio.io/v1, kind: Sidecar, metadata: {name: a}}
--- {apiVersion: telemetry.istio.io/v1, kind: Telemetry, metadata: {name: a}}`,
		})
		w.reopen(func(env *Env) { env.MeshFiles = FileSources{Proxies: true, Passthrough: true} })
		w.run()
		expect := func(want ...string) {
			t.Helper()
			time.Sleep(time.Minute)
			synctest.Wait()
			got, _ := w.Health.Ignored()
			if slices.Sort(got); !slices.EqualFunc(got, want, strings.Contains) {
				t.Errorf("got %q; want %q", got, want)
			}
		}
		expect("outboundTrafficPolicy: is not enforced", "Sidecar a is not enforced", "forgotten.yaml is skipped")
		w.write("kustomization.yaml", "resources: [a.yaml, forgotten.yaml]")
		expect("outboundTrafficPolicy", "Sidecar a")
		sent, _ := w.until("a set", func(s *policy.Set) bool { return s != nil }).Encode()
		if !w.attachers.Mesh().TLS.Only13() || bytes.Contains(sent, []byte(`"tls"`)) {
			t.Errorf("the mesh has %+v, and released agents must accept %s", w.attachers.Mesh().TLS, sent)
		}
	})
}
