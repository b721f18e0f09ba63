package yamldoc

import (
	"errors"
	"strings"
	"testing"

	"golang.org/x/text/encoding/unicode"
)

// TestRead checks that each document has its line number, that lists are expanded into their items, and that empty
// documents are skipped.
func TestRead(t *testing.T) {
	docs, err := Read([]byte(`# a comment

---
apiVersion: security.istio.io/v1
kind: AuthorizationPolicy
metadata: {name: a, namespace: shop}
---
# nothing
---
apiVersion: v1
kind: List
items:
- {apiVersion: v1, kind: Pod, metadata: {name: p, namespace: ns}}
- {apiVersion: apps/v1, kind: Deployment, metadata: {name: d}}
...
--- {apiVersion: v1, kind: PodList, items: [{metadata: {name: q}}]}
`))
	if err != nil {
		t.Fatal(err)
	}
	var got []string
	for _, d := range docs {
		got = append(got, strings.Join([]string{d.At("f"), d.Group(), d.Kind, d.Namespace, d.Name}, "|"))
	}
	want := "f:4|security.istio.io|AuthorizationPolicy|shop|a\nf:10: items[0]||Pod|ns|p\nf:10: items[1]|apps|Deployment||d\nf:16: items[0]||Pod||q"
	if strings.Join(got, "\n") != want {
		t.Errorf("got\n%s\nwant\n%s", strings.Join(got, "\n"), want)
	}
}

func TestJSONIsReadLikeTheSameYAML(t *testing.T) {
	want, err := One([]byte("z: [1.0, 2.5, 9007199254740993]\nb: {d: '<&*/é👩', c: null}\n"))
	if err != nil {
		t.Fatal(err)
	}
	const text = "{\n\t" + `"z": [1.0, 25e-1, 9007199254740993],` +
		`"b": {"d": "<&*\/\u00e9\ud83d\udc69", "c": null}}` + "\n"
	if got, err := One([]byte(text)); err != nil || string(got) != string(want) {
		t.Errorf("got %s, %v; want %s", got, err, want)
	}
	if _, err := One([]byte(`{"a": 1, "a": 2}`)); err == nil || !strings.Contains(err.Error(), "occurs twice") {
		t.Errorf("a repeated key: %v", err)
	}
}

// TestNothingIsPassedOver checks that a file is either read completely or rejected, whatever its encoding and line
// endings. The YAML parser silently stops after the first document, and the rest could hold a DENY policy.
func TestNothingIsPassedOver(t *testing.T) {
	const two = "# two\n---\nkind: A\n---\nkind: B\n"
	wide := func(order unicode.Endianness) string {
		text, err := unicode.UTF16(order, unicode.UseBOM).NewEncoder().String(strings.ReplaceAll(two, "\n", "\r\n"))
		if err != nil {
			t.Fatal(err)
		}
		return text
	}
	for name, text := range map[string]string{
		"UTF-16, as PowerShell writes it": wide(unicode.LittleEndian),
		"UTF-16, big-endian":              wide(unicode.BigEndian),
		"a directive":                     "%YAML 1.1\n---\nkind: A\n---\nkind: B\n",
		"a byte order mark":               "\ufeff" + two,
		"carriage returns alone":          strings.ReplaceAll(two, "\n", "\r"),
		"a tab after the marker":          strings.ReplaceAll(two, "---", "---\t# next"),
		"a comment after the end":         "\n\nkind: A\n... # done\nkind: B\n",
	} {
		if docs, err := Read([]byte(text)); err != nil || len(docs) != 2 || docs[1].Kind != "B" || docs[1].Line != 5 {
			t.Errorf("%s: %d documents, %v", name, len(docs), err)
		}
	}
	for name, text := range map[string]string{
		"JSON objects in a row":        `{"kind": "A"}` + "\n" + `{"kind": "B"}`,
		"a beginning that is indented": "  kind: A\nspec: {action: DENY}\n",
		"Unicode's line separators":    "kind: A\u2028---\u2028kind: B\n",
	} {
		if docs, err := Read([]byte(text)); err == nil || !strings.Contains(err.Error(), "line 1: unexpected content after the document") {
			t.Errorf("%s: %d documents, %v", name, len(docs), err)
		}
	}
}

// TestReadSaysWhere checks that errors have line numbers relative to the file rather than the document, and that the
// limits on file size and document count are enforced.
func TestReadSaysWhere(t *testing.T) {
	for text, want := range map[string]string{
		"a: 1\n---\nkind: X\nkind: Y\n":    `line 4: key "kind" occurs twice`,
		"a: 1\n---\n# c\n\nkind: [1\n":     "line 5: invalid YAML: did not find expected",
		"a: 1\n---\n- b\n":                 "line 3: expected a mapping with fields such as apiVersion, kind, metadata",
		"a: 1\n---\n%kind: X\n":            "line 3: invalid YAML",
		"kind: {a: b}\n":                   "line 1: kind should be a string",
		"kind: List\nitems: [{kind: 3}]\n": "line 1: items[0]: kind should be a string",
	} {
		_, err := Read([]byte(text))
		if e, ok := errors.AsType[*Error](err); !ok || !strings.Contains(e.Error(), want) {
			t.Errorf("%q: got %v, want %s", text, err, want)
		}
	}
	if _, err := Read(make([]byte, MaxFile+1)); err == nil || !strings.Contains(err.Error(), "larger than") {
		t.Errorf("a file too large: %v", err)
	}
	if _, err := Read([]byte(strings.Repeat("---\na: 1\n", MaxDocuments+1))); err == nil || !strings.Contains(err.Error(), "more than 20000 objects") {
		t.Errorf("too many documents: %v", err)
	}
}

// TestDecode checks that an error for an unknown field suggests known ones, and that a type error describes the
// expected type.
func TestDecode(t *testing.T) {
	type inner struct {
		Number uint16 `json:"number"`
	}
	var into struct {
		Name string  `json:"name"`
		List []inner `json:"list"`
		Yes  bool    `json:"bool"`
	}
	for text, want := range map[string]string{
		"colour: x":               `unknown field "colour"; known fields are name, list, bool`,
		"Name: x":                 `unknown field "Name"; did you mean "name"?`,
		"list: [{number: 70000}":  "", // invalid YAML
		"list: [{number: 70000}]": "list[0].number should be a whole number from 0 to 65535",
		"list: [{m: 1}]":          `unknown field "list[0].m"; known fields are number`,
		"list: x":                 "list should be a list",
		"name: 3":                 "name should be a string",
		"bool: 3":                 "bool should be true or false",
	} {
		docs, err := Read([]byte(text))
		if want == "" {
			if err == nil {
				t.Errorf("%s is read", text)
			}
			continue
		}
		if err != nil {
			t.Fatal(err)
		}
		if err := docs[0].Decode(&into); err == nil || !strings.Contains(err.Error(), want) {
			t.Errorf("%s: got %v, want %s", text, err, want)
		}
	}
}

// FuzzRead checks that Read never panics, and that the line numbers it reports are within the file.
func FuzzRead(f *testing.F) {
	f.Add([]byte("a: 1\n---\nkind: List\nitems: [{a: 1}]\n"))
	f.Add([]byte("--- &a [*a]\n...\n"))
	f.Fuzz(func(t *testing.T, data []byte) {
		docs, err := Read(data)
		lines := strings.Count(string(data), "\n") + strings.Count(string(data), "\r") + 1
		for _, d := range docs {
			if d.Line < 1 || d.Line > lines {
				t.Errorf("line %d of %d", d.Line, lines)
			}
		}
		if e, ok := errors.AsType[*Error](err); ok && (e.Line < 1 || e.Line > lines+1) {
			t.Errorf("error on line %d of %d: %v", e.Line, lines, err)
		}
	})
}
