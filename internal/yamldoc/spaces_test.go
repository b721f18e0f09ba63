package yamldoc

import (
	"errors"
	"fmt"
	"strings"
	"testing"

	"github.com/chancery-project/chancery/internal/infile"
)

func TestErrorsNameWrongWhiteSpace(t *testing.T) {
	const tab, noBreak = "invalid YAML: a tab indents", "invalid YAML: found a no-break space"
	for text, want := range map[string]string{ // _ stands for a no-break space
		"a:\n\tb: 1\n":                        "line 2: " + tab,
		"a:\n\t\tb: 1\n\t\tc: 2\n":            "line 2: " + tab,
		"a:\n  b: x\n\tc: 2\n":                "line 3: " + tab,
		"a: 1\n---\n# b\nb:\n  c:\n  \t- d\n": "line 6: " + tab,
		"a:\n  b: 1\n__c:\n  - d\n  e: 1\n":   "line 3: " + noBreak,
		"a: 1\nb:_2\nc: 3\n":                  "line 2: " + noBreak,
		"a:\n-_b: 1\n  c: 2\n":                "line 2: " + noBreak,
		"a:\n__b: 1\nc:\n__b: 2\n":            "line 2: " + noBreak,

		// Both are valid in strings and comments, where they explain no other error.
		"a: |\n  x\n  \ty\n  _z\nb: [1\n": "did not find expected",
		"a: b: c\n\t# d\n":                "line 1: invalid YAML: mapping values",
		"a: 1 # b:_c\na: 2\n":             `line 2: key "a" occurs twice`,
		"a: |\n  x\n  \ty\n  _z\n":        "<nil>",
		"{\n\t\"a\": 1\n}":                "<nil>",
	} {
		_, err := Values([]byte(strings.ReplaceAll(text, "_", noBreakSpace)))
		if !strings.Contains(fmt.Sprint(err), want) {
			t.Errorf("%q: got %v, want %q", text, err, want)
		}
	}
	var into struct {
		A struct{ B int } `json:"a"`
	}
	text, _ := One([]byte("a:\n\u00a0\u00a0B: 1\n"))
	if err := (Document{JSON: text}).Decode(&into); !strings.Contains(fmt.Sprint(err), "found a no-break space") {
		t.Errorf("an indentation that becomes part of a key: %v", err)
	}
}

func TestEveryReaderRefusesNULBytes(t *testing.T) {
	for _, data := range [][]byte{[]byte("a\x00:\x00 \x001\x00"), []byte("a: 1\n---\n#\x00\n\x00")} {
		_, read := Read(data)
		_, one := One(data)
		_, values := Values(data)
		_, list := ListFile{Key: "a", MaxItems: 9}.Values(data)
		for i, err := range []error{read, one, values, list, CheckConfig(data)} {
			if !errors.Is(err, infile.ErrNUL) {
				t.Errorf("%q, reader %d: got %v", data, i, err)
			}
		}
	}
}
