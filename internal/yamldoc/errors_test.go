package yamldoc

import (
	"encoding/json/jsontext"
	"encoding/json/v2"
	"errors"
	"strings"
	"testing"

	"sigs.k8s.io/yaml"
)

type base struct {
	Name string `json:"name"`
}

type inner struct {
	Port  uint16 `json:"port"`
	Count uint32 `json:"count"`
}

// word is a type whose unmarshaler returns its own error message.
type word string

func (s *word) UnmarshalJSONFrom(dec *jsontext.Decoder) error {
	if dec.PeekKind() != '"' {
		return FieldError("it should be one word")
	}
	return json.UnmarshalDecode(dec, (*string)(s))
}

type outer struct {
	base
	List   []inner           `json:"list"`
	One    *inner            `json:"one"`
	Labels map[string]string `json:"labels"`
	Yes    bool              `json:"yes"`
	Rate   float64           `json:"rate"`
	N      int               `json:"n"`
	Own    word              `json:"own"`
	Hidden string            `json:"-"`
	Last   string            `json:"last"`
}

// TestDecoding checks that each decoding error names the field by its path and describes the expected value in plain
// words.
func TestDecoding(t *testing.T) {
	for in, want := range map[string]string{
		`{"nam": 1}`:                      `unknown field "nam"; did you mean "name"?`,
		`{"colour": 1}`:                   `unknown field "colour"; known fields are name, list, one, labels, yes, rate, n, own, last`,
		`{"Name": "x"}`:                   `unknown field "Name"; did you mean "name"?`,
		`{"Hidden": "x"}`:                 `unknown field "Hidden"; known fields are name,`,
		`{"list": [{}, {"prot": 1}]}`:     `unknown field "list[1].prot"; did you mean "port"?`,
		`{"name": 3}`:                     "name should be a string; quote it if it looks like a number or a boolean",
		`{"list": {}}`:                    "list should be a list, such as [a, b]",
		`{"list": [3]}`:                   "list[0] should be a mapping with fields such as port, count",
		`{"list": [{"port": 70000}]}`:     "list[0].port should be a whole number from 0 to 65535",
		`{"list": [{"port": 1.5}]}`:       "list[0].port should be a whole number from 0 to 65535",
		`{"name": {"a": 1}}`:              "name should be a string, not a mapping or a list",
		`{"one": {"count": -1}}`:          "one.count should be a whole number from 0",
		`{"one": []}`:                     "one should be a mapping with fields such as port, count",
		`{"labels": []}`:                  "labels should be a mapping",
		`{"labels": {"a": 1}}`:            "labels.a should be a string; quote it if it looks like a number or a boolean",
		`{"yes": "y"}`:                    "yes should be true or false",
		`{"rate": "x"}`:                   "rate should be a number",
		`{"n": 1.5}`:                      "n should be a whole number",
		`{"own": 3}`:                      "own: it should be one word",
		`{"one": {"port": 1, "port": 2}}`: "one.port occurs twice",
		`[]`:                              "expected a mapping with fields such as name, list, one, labels, yes",
	} {
		err := DecodingError(json.Unmarshal([]byte(in), new(outer), json.RejectUnknownMembers(true)))
		if err == nil || !strings.HasPrefix(err.Error(), want) || (strings.HasSuffix(want, "yes") && err.Error() != want) {
			t.Errorf("%s: got %v, want %s", in, err, want)
		}
	}
	if err := DecodingError(json.Unmarshal([]byte(`3`), new(word))); err == nil || err.Error() != "it should be one word" {
		t.Errorf("got %v", err)
	}
	if err := DecodingError(json.Unmarshal([]byte(`3`), new([]string))); err == nil || err.Error() != "expected a list, such as [a, b]" {
		t.Errorf("got %v", err)
	}
	if other := errors.New("x"); DecodingError(other) != other || DecodingError(nil) != nil {
		t.Error("another error is changed")
	}
}

// TestYAML checks that SyntaxError splits a YAML error into a line number and a one-line message.
func TestYAML(t *testing.T) {
	for in, want := range map[string]struct {
		line int
		said string
	}{
		"a: 1\nb: 2\na: 3": {3, `key "a" occurs twice`},
		"a: b: c":          {0, "invalid YAML: mapping values are not allowed in this context"},
		"a: 1\nb: [1":      {2, "invalid YAML: did not find expected ',' or ']'"},
		"\x01":             {0, "invalid YAML: control characters are not allowed"},
	} {
		_, err := yaml.YAMLToJSONStrict([]byte(in))
		if err == nil {
			t.Fatalf("%q is read", in)
		}
		if line, said := SyntaxError(err); line != want.line || said != want.said {
			t.Errorf("%q: got line %d, %q; want %d, %q", in, line, said, want.line, want.said)
		}
	}
}
