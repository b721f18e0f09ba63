package manifests

import (
	"fmt"
	"net/http"
	"net/http/httptest"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"github.com/chancery-project/chancery/internal/yamldoc"
)

type tree map[string]string

// enter writes the files into a new working directory.
func (files tree) enter(t *testing.T) {
	t.Chdir(t.TempDir())
	for name, text := range files {
		if err := os.MkdirAll(filepath.Dir(name), 0o700); err != nil {
			t.Fatal(err)
		}
		if err := os.WriteFile(name, []byte(text), 0o600); err != nil {
			t.Fatal(err)
		}
	}
}

// load returns a line for each object and note of a path, and the objects' JSON.
func load(path string) (lines []string, text string, err error) {
	sources, err := List(path)
	if err != nil {
		return nil, "", err
	}
	for _, s := range sources {
		c, err := s.Read(MaxBytes, nil)
		if err != nil {
			return nil, "", err
		}
		for _, f := range c.Files {
			docs, err := yamldoc.Read(f.Data)
			if err != nil {
				return nil, "", err
			}
			for _, d := range docs {
				lines = append(lines, fmt.Sprintf("%s %s/%s", d.At(f.Name), d.Namespace, d.Name))
				text += string(d.JSON)
			}
		}
		lines = slices.Concat(lines, c.Skipped, c.Notes)
	}
	return lines, text, nil
}

func deny(name string) string {
	return "apiVersion: security.istio.io/v1\nkind: AuthorizationPolicy\nmetadata: {name: " + name + "}\nspec: {action: DENY}\n"
}

func TestBasesAndOverlays(t *testing.T) {
	tree{
		"my p/plain.YAML":              deny("plain"),
		"my p/base/kustomization.yaml": "resources: [a.yaml]",
		"my p/base/a.yaml":             "# two\r\n" + deny("a") + "...\n" + deny("b"),
		"my p/base/old.yaml":           deny("old"),
		"my p/base/test.yaml":          "\n{apiVersion: chancery.dev/v1, kind: PolicyTest, metadata: {name: t}}",
		"my p/dev/Kustomization":       "{namespace: dev, namePrefix: x-, resources: [../base]}",
		"my p/dev2/kustomization.yml":  "{namespace: dev, namePrefix: x-, resources: [../base]}",
		"my p/prod/kustomization.yaml": "{namespace: prod, resources: [../base], components: [../audit]}",
		"my p/audit/Kustomization":     "{kind: Component, resources: [c.yaml]}",
		"my p/audit/c.yaml":            deny("c"),
		"my p/unused/Kustomization":    "{kind: Component, namePrefix: u}",
	}.enter(t)
	prod := []string{
		"my p/prod -> my p/audit/c.yaml:1 prod/c",
		"my p/prod -> my p/base/a.yaml:2 prod/a", "my p/prod -> my p/base/a.yaml:7 prod/b",
	}
	for path, want := range map[string][]string{
		"my p/prod": prod, "my p/prod/kustomization.yaml": prod,
		"my p": slices.Concat([]string{"my p/plain.YAML:1 /plain",
			"my p/dev -> my p/base/a.yaml:2 dev/x-a", "my p/dev -> my p/base/a.yaml:7 dev/x-b"}, prod, []string{
			"my p/base/test.yaml:2 /t", "my p/unused is skipped: no kustomization uses this component",
			"my p/base/old.yaml is skipped: no kustomization that is built lists it"}),
	} {
		if got, _, err := load(path); err != nil || !slices.Equal(got, want) {
			t.Errorf("%s: %v\ngot  %q\nwant %q", path, err, got, want)
		}
	}
}

func TestPatchesAndGenerators(t *testing.T) {
	tree{
		"kustomization.yaml": `
resources: [a.yaml]
transformers: [ns.yaml]
configMapGenerator: [{name: c, envs: [settings.env], files: [k=template.yaml]}]
replacements: [{path: replace.yaml}]
patches:
- {path: patch.yaml, target: {name: a}}
- patch: |
    apiVersion: security.istio.io/v1
    kind: AuthorizationPolicy
    metadata: {name: a}
    spec: {rules: [{}]}
`,
		"a.yaml":        deny("a"),
		"patch.yaml":    "- {op: add, path: /metadata/labels, value: {team: x}}",
		"ns.yaml":       "{apiVersion: builtin, kind: NamespaceTransformer, metadata: {name: ns, namespace: shop}}",
		"settings.env":  "TEAM=red\n",
		"template.yaml": "{{ not & YAML *",
		"replace.yaml": "source: {kind: ConfigMap, fieldPath: data.TEAM}\n" +
			"targets: [{select: {name: a}, fieldPaths: [metadata.labels.team]}]",
	}.enter(t)
	lines, got, err := load(".")
	want := `{"apiVersion":"security.istio.io/v1","kind":"AuthorizationPolicy","metadata":{"labels":{"team":"red"},` +
		`"name":"a","namespace":"shop"},"spec":{"action":"DENY","rules":[{}]}}`
	if err != nil || got != want || len(lines) != 1 {
		t.Errorf("got %s, %q, %v", got, lines, err)
	}
}

func TestKustomizeErrors(t *testing.T) {
	server := httptest.NewServer(http.HandlerFunc(func(_ http.ResponseWriter, r *http.Request) {
		t.Errorf("%s was downloaded", r.URL)
	}))
	defer server.Close()
	host := server.Listener.Addr().String()
	url := `"http://user:secret@` + host + `/a.yaml?token=secret"`
	bomb := "a: &a " + strings.Repeat("x", 100_000) + "\nb: [" + strings.Repeat("*a,", 100) + "x]\n"
	var copies string
	for i := range 40 {
		copies += fmt.Sprintf("- {op: copy, from: /spec, path: /spec/c%d}\n", i)
	}
	tree{
		"p/a.yaml": deny("a"), "p/bomb.yaml": bomb, "p/copies.yaml": copies, "outside.yaml": deny("o"),
		"p/exec.yaml":             "{apiVersion: example.com/v1, kind: Exec, metadata: {name: e}}",
		"p/fetch.yaml":            "{apiVersion: builtin, kind: PatchTransformer, metadata: {name: e}, path: " + url + "}",
		"loop/kustomization.yaml": "resources: [../p]",
	}.enter(t)
	for text, want := range map[string]string{
		"resources: [" + url + "]":                       "is remote",
		`bases: ["git::http://` + host + `/a/b"]`:        "is remote",
		`components: ["git@` + host + `/a/b"]`:           "is remote",
		"patches: [{path: " + url + "}]":                 "is remote",
		"patchesStrategicMerge: [" + url + "]":           "is remote",
		"openapi: {path: " + url + "}":                   "is remote",
		"secretGenerator: [{name: s, env: " + url + "}]": "is remote",
		"transformers: [fetch.yaml]":                     "plugins are not supported",
		"generators: [exec.yaml]":                        "plugins are not supported",
		"helmCharts: [{name: c}]":                        "helmCharts are not supported",
		"resources: [bomb.yaml]":                         "p/bomb.yaml:2: invalid YAML: aliases",
		"patches: [{path: bomb.yaml}]":                   "aliases",
		fmt.Sprintf("patches: [{patch: %q}]", bomb):      "aliases",
		bomb:                           "aliases",
		"resources: [../loop]":         "includes itself",
		"resources: [../outside.yaml]": "is not in or below",
		"resources: [none.yaml]":       "p/none.yaml: no such file",
		"resource: [a.yaml]":           `unknown field "resource"`,
		"":                             "is empty",
		"{resources: [a.yaml], patches: [{path: copies.yaml, target: {name: a}}]}": "exceeding the limit",
	} {
		if err := os.WriteFile("p/kustomization.yaml", []byte(text), 0o600); err != nil {
			t.Fatal(err)
		}
		_, _, err := load("p")
		if got := fmt.Sprint(err); !strings.Contains(got, want) || !strings.HasPrefix(got, "kustomize: ") ||
			strings.Contains(got, "secret@") || strings.Contains(got, "=secret") {
			t.Errorf("%.80s: got %.300v, want %s", text, err, want)
		}
	}
}

func TestAliasesCountTowardsTheTotal(t *testing.T) {
	text := []byte("a: &a " + strings.Repeat("x", 1000) + "\nb: [*a, *a, *a]\n")
	if _, err := Of("f", text, 3000); err == nil || !strings.Contains(err.Error(), "all files together exceed") {
		t.Errorf("got %v", err)
	}
}
