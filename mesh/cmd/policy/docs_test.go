package policy

import (
	"encoding/json"
	"os"
	"reflect"
	"regexp"
	"strings"
	"testing"

	"github.com/chancery-project/chancery/internal/yamldoc"
	"github.com/chancery-project/chancery/policy/assert"
	"github.com/chancery-project/chancery/policy/replay"
	"github.com/chancery-project/chancery/policy/workloads"
)

func page(t *testing.T) string {
	t.Helper()
	data, err := os.ReadFile("../../../docs/traffic/policy.md")
	if err != nil {
		t.Fatal(err)
	}
	return string(data)
}

// TestCommandsOfTheDocs checks that docs/traffic/policy.md shows every `chancery policy` subcommand, and only
// commands and flags that exist.
func TestCommandsOfTheDocs(t *testing.T) {
	seen := map[string]bool{}
	for _, line := range regexp.MustCompile("chancery (policy [a-z][^`#\n]*)").FindAllStringSubmatch(page(t), -1) {
		words := strings.Fields(line[1])[1:]
		cmd, _, err := Command("").Find(words)
		if err != nil || cmd.Name() != words[0] {
			t.Errorf("%s: %v", line[0], err)
			continue
		}
		seen[cmd.Name()] = true
		for _, w := range words[1:] {
			if name, long := strings.CutPrefix(w, "--"); long && cmd.Flags().Lookup(name) == nil {
				t.Errorf("%s: there is no flag --%s", line[0], name)
			} else if !long && w != "-" && strings.HasPrefix(w, "-") && cmd.Flags().ShorthandLookup(w[1:]) == nil {
				t.Errorf("%s: there is no flag %s", line[0], w)
			}
		}
	}
	for _, cmd := range Command("").Commands() {
		if !seen[cmd.Name()] {
			t.Errorf("docs/traffic/policy.md does not show `chancery policy %s`", cmd.Name())
		}
	}
}

// TestFormatsOfTheDocs checks that the YAML examples in docs/traffic/policy.md parse, and that the page mentions
// every field of an assertion.
func TestFormatsOfTheDocs(t *testing.T) {
	tests := 0
	workload := 0
	for i, block := range strings.Split(page(t), "```") {
		text, ok := strings.CutPrefix(block, "yaml\n")
		if i%2 == 0 || !ok {
			continue
		}
		docs, err := yamldoc.Read([]byte(text))
		if err != nil {
			t.Fatalf("%v\n%s", err, text)
		}
		for _, d := range docs {
			switch {
			case assert.Known(d):
				tests++
				if _, err := assert.Read(d, "page"); err != nil {
					t.Error(err)
				}
			case workloads.Known(d):
				workload++
				if _, err := workloads.Read(d, "page", ""); err != nil {
					t.Error(err)
				}
			}
		}
		if strings.HasPrefix(text, "json_format:") {
			logged(t, docs[0])
		}
	}
	if tests == 0 || workload == 0 {
		t.Error("the page has no example of a test, or none of a workload")
	}
	for f := range reflect.TypeFor[assert.Assertion]().Fields() {
		if name := f.Tag.Get("json"); !strings.Contains(page(t), "`"+name+"`") {
			t.Errorf("docs/traffic/policy.md does not have the field %s of assertions", name)
		}
	}
}

// logged checks that replay can parse an access log line in the documented json_format.
func logged(t *testing.T, d yamldoc.Document) {
	t.Helper()
	var format struct {
		Fields map[string]any `json:"json_format"`
	}
	if err := d.Decode(&format); err != nil {
		t.Fatal(err)
	}
	values := map[string]any{"response_code": 200, "downstream_peer_uri_san": "spiffe://td/ns/a/sa/b", "claims": map[string]any{"iss": "x"}}
	for name := range format.Fields {
		if v, ok := values[name]; ok {
			format.Fields[name] = v
		}
	}
	line, err := json.Marshal(format.Fields)
	if err != nil {
		t.Fatal(err)
	}
	r, err := replay.Parse(line)
	if err != nil || r.Workload != "shop/cart" || !r.PeerKnown || !r.ClaimsKnown || !r.ServerKnown || r.Headers["x-tenant"] == nil {
		t.Errorf("%+v, %v", r, err)
	}
}
