package yamldoc

import (
	"bytes"
	"fmt"
	"reflect"
	"strings"
	"testing"

	"go.yaml.in/yaml/v3"
)

// padding makes a document too large to be parsed at once, without making it slow to parse.
var padding = strings.Repeat(",", MaxObjectEntries*2/3)

func TestLargeListsAreReadByItem(t *testing.T) {
	for name, format := range map[string]string{
		"kubectl":  "apiVersion: v1\nitems:\n- kind: A\n  x: '%s'\n  y:\n  - 1\n\n# note\n- {kind: B, x: '%[1]s'}\nkind: List\n",
		"indented": "kind: AList\r\nitems: # all\r\n  - x: |\r\n      - %s\r\n  -\r\n    x: '%[1]s'",
		"JSON":     `{"apiVersion": "v1", "items": [{"x": "%s", "n": 1.0},` + "\n" + `{"x": "%[1]s"}], "kind": "AList"}`,
	} {
		want, err := Read(fmt.Appendf(nil, format, "PADDING"))
		if err != nil || len(want) != 2 {
			t.Fatalf("%s: %v, %v", name, want, err)
		}
		for i := range want {
			want[i].JSON = bytes.ReplaceAll(want[i].JSON, []byte("PADDING"), []byte(padding))
		}
		if got, err := Read(fmt.Appendf(nil, format, padding)); err != nil || !reflect.DeepEqual(got, want) {
			t.Errorf("%s: the large list gives other objects than the small one: %v", name, err)
		}
	}
}

func TestLargeDocumentsAreNotMisread(t *testing.T) {
	for format, want := range map[string]string{
		"kind: Other\nitems:\n- a: '%s'\n- a: '%[1]s'\n":                    "keys and list items",
		"kind: List\nx: \"\nitems:\n- a: '%s'\n- a: '%[1]s'\nend\"\n":       "keys and list items",
		"kind: List\nitems:\n- a: '%s%[1]s'\n":                              "line 3: the document",
		"kind: List\nitems:\n- a: '%s'\n- a: \"%[1]s\n- b\"\n":              "invalid YAML",
		"kind: List\nitems:\n- a: '%s'\n- a: '%[1]s'\nitems: [{kind: A}]\n": "occurs twice",
		"kind: List\nitems:\n- a: '%s'\n- a: '%[1]s'\n  a: 1\n":             "line 5: ",
		`{"kind": "List", "items": [{"a": "%s"}, {"a": "%[1]s"}]} {"b": 1}`: "unexpected content",
	} {
		if _, err := Read(fmt.Appendf(nil, format, padding)); err == nil || !strings.Contains(err.Error(), want) {
			t.Errorf("%q: got %.200v, want %s", format, err, want)
		}
	}
}

func TestAliasesCountAsEntries(t *testing.T) {
	text := "a: &a [" + strings.Repeat("{a},", 1000) + "]\nb: [" + strings.Repeat("*a,", 40) + "]"
	if _, err := One([]byte(text)); err == nil || !strings.Contains(err.Error(), "keys and list items") {
		t.Errorf("got %v", err)
	}
}

func FuzzEntries(f *testing.F) {
	for _, seed := range []string{
		"a", "- - -", "[a: b, ? , {a, b}]", `{"a":{"b":["c":1]}}`, "[&a:b,*a:b]", "? \n? a\n: b", "-\u0085-\u2028- a",
	} {
		f.Add([]byte(seed))
	}
	var count func(*yaml.Node) int
	count = func(n *yaml.Node) (total int) {
		for _, child := range n.Content {
			total += 1 + count(child)
		}
		return total
	}
	f.Fuzz(func(t *testing.T, text []byte) {
		var root yaml.Node
		if yaml.Unmarshal(text, &root) == nil && count(&root) > 3*Entries(text)+1 {
			t.Errorf("%d nodes in %d entries", count(&root), Entries(text))
		}
	})
}
