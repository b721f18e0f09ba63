package main

import (
	"go/ast"
	"go/parser"
	"go/token"
	"os"
	"path/filepath"
	"reflect"
	"strconv"
	"strings"
	"testing"

	"github.com/chancery-project/chancery/agent"
	"github.com/chancery-project/chancery/cmd/chancery/extensions"
	"github.com/chancery-project/chancery/internal/config"
	"github.com/chancery-project/chancery/server"
)

// yamlField is one field of a config struct.
type yamlField struct{ owner, name, doc string }

// configFields returns the fields of every struct named *Config in source files.
func configFields(t *testing.T, files ...string) []yamlField {
	t.Helper()
	var all []yamlField
	for _, file := range files {
		f, err := parser.ParseFile(token.NewFileSet(), file, nil, parser.ParseComments)
		if err != nil {
			t.Fatal(err)
		}
		ast.Inspect(f, func(n ast.Node) bool {
			spec, ok := n.(*ast.TypeSpec)
			if !ok || !strings.HasSuffix(spec.Name.Name, "Config") {
				return true
			}
			s, ok := spec.Type.(*ast.StructType)
			if !ok {
				return true
			}
			for _, field := range s.Fields.List {
				if field.Tag == nil {
					t.Errorf("%s: %s.%s has no json tag", file, spec.Name.Name, field.Names)
					continue
				}
				tag, err := strconv.Unquote(field.Tag.Value)
				if err != nil {
					t.Fatal(err)
				}
				name, _, _ := strings.Cut(reflect.StructTag(tag).Get("json"), ",")
				all = append(all, yamlField{file + ": " + spec.Name.Name + "." + field.Names[0].Name, name, field.Doc.Text()})
			}
			return true
		})
	}
	return all
}

// generatedMarker separates the introduction of a reference page from its generated part.
const generatedMarker = "<!-- The rest is generated from the code. " +
	"Update it with: CHANCERY_UPDATE_DOCS=1 go test ./cmd/chancery -run Reference -->\n"

// checkReferencePage fails if the generated part of a page is out of date, or rewrites it with CHANCERY_UPDATE_DOCS=1.
func checkReferencePage(t *testing.T, page, generated string) {
	t.Helper()
	data, err := os.ReadFile("../../" + page)
	if err != nil {
		t.Fatal(err)
	}
	intro, _, _ := strings.Cut(string(data), generatedMarker)
	switch want := intro + generatedMarker + generated; {
	case want == string(data):
	case os.Getenv("CHANCERY_UPDATE_DOCS") != "1":
		t.Errorf("%s is out of date; run CHANCERY_UPDATE_DOCS=1 go test ./cmd/chancery -run %s", page, t.Name())
	case !t.Failed():
		if err := os.WriteFile("../../"+page, []byte(want), 0o644); err != nil {
			t.Fatal(err)
		}
	}
}

func TestConfigReference(t *testing.T) {
	checkReferencePage(t, "docs/reference/config.md", configReference(t, "Server", reflect.TypeFor[server.Config]())+
		configReference(t, "Agent", reflect.TypeFor[agent.Config]()))
}

func TestMetricsReference(t *testing.T) {
	checkReferencePage(t, "docs/reference/metrics.md", metricsReference(t, "../.."))
}

// TestConfigExamples loads the examples in docs/reference/config.md as the server and the agent would.
func TestConfigExamples(t *testing.T) {
	data, err := os.ReadFile("../../docs/reference/config.md")
	if err != nil {
		t.Fatal(err)
	}
	for name, load := range map[string]func(string) error{
		"server": func(file string) error { _, err := server.Load(file, extensions.Server()); return err },
		"agent":  func(file string) error { _, err := agent.Load(file, extensions.Agent()); return err },
	} {
		_, example, found := strings.Cut(string(data), "```yaml\n# "+name+"\n")
		if !found {
			t.Fatalf("no %s example", name)
		}
		example, _, _ = strings.Cut(example, "```")
		file := filepath.Join(t.TempDir(), name+".yaml")
		if err := os.WriteFile(file, []byte(example), 0o600); err != nil {
			t.Fatal(err)
		}
		if err := load(file); err != nil {
			t.Errorf("%s example: %v", name, err)
		}
	}
}

// TestUnknownFieldsAreNamed puts an unknown field into every struct of both configs.
func TestUnknownFieldsAreNamed(t *testing.T) {
	ofServer := func() any { return server.NewConfig(extensions.Server()) }
	ofAgent := func() any { return agent.NewConfig(extensions.Agent()) }
	for _, c := range []struct {
		into       any
		yaml, path string
	}{
		{ofServer(), "%: 1", "%"},
		{ofServer(), "state: {%: 1}", "state.%"},
		{ofServer(), "state: {postgres: {%: 1}}", "state.postgres.%"},
		{ofServer(), "state: {kubernetes: {%: 1}}", "state.kubernetes.%"},
		{ofServer(), "issuer: {%: 1}", "issuer.%"},
		{ofServer(), "parent: {%: 1}", "parent.%"},
		{ofServer(), "parent: {vault: {%: 1}}", "parent.vault.%"},
		{ofServer(), "issuers: [{%: 1}]", "issuers[0].%"},
		{ofServer(), "lifetimes: {%: 1}", "lifetimes.%"},
		{ofServer(), "rotation: {%: 1}", "rotation.%"},
		{ofServer(), "naming: {%: 1}", "naming.%"},
		{ofServer(), "naming: {rules: [{%: 1}]}", "naming.rules[0].%"},
		{ofServer(), "naming: {clusters: [{%: 1}]}", "naming.clusters[0].%"},
		{ofServer(), "policy: {%: 1}", "policy.%"},
		{ofServer(), "policy: {clusters: [{%: 1}]}", "policy.clusters[0].%"},
		{ofServer(), "policy: {providers: [{%: 1}]}", "policy.providers[0].%"},
		{ofServer(), "policy: {jwks: {%: 1}}", "policy.jwks.%"},
		{ofServer(), "policy: {webhook: {%: 1}}", "policy.webhook.%"},
		{ofServer(), "profile: {%: 1}", "profile.%"},
		{ofServer(), "keys: {%: 1}", "keys.%"},
		{ofServer(), "keys: {secrets: {%: 1}}", "keys.secrets.%"},
		{ofServer(), "clusters: [{name: a}, {%: 1}]", "clusters[1].%"},
		{ofServer(), "admission: {%: 1}", "admission.%"},
		{ofServer(), "admission: {perNode: {%: 1}}", "admission.perNode.%"},
		{ofServer(), "connections: {%: 1}", "connections.%"},
		{ofServer(), "federation: [{%: 1}]", "federation[0].%"},
		{ofServer(), "bundleEndpoint: {%: 1}", "bundleEndpoint.%"},
		{ofAgent(), "%: 1", "%"},
		{ofAgent(), "naming: [{%: 1}]", "naming[0].%"},
	} {
		const name = "colour"
		err := config.Decode([]byte(strings.ReplaceAll(c.yaml, "%", name)), c.into)
		if want := `"` + strings.ReplaceAll(c.path, "%", name) + `"`; err == nil || !strings.Contains(err.Error(), want) {
			t.Errorf("%s: got %v, want %s", c.yaml, err, want)
		}
	}
}
