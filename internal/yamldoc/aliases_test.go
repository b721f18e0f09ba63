package yamldoc

import (
	"fmt"
	"strings"
	"testing"
)

func TestAliasExpansionIsBounded(t *testing.T) {
	repeat := func(size, times int) string {
		return "a: &a " + strings.Repeat("x", size) + "\nb: [" + strings.Repeat("*a,", times) + "x]\n"
	}
	nested := "a0: &a0 [[], []]\n"
	for i := range 80 {
		nested += fmt.Sprintf("a%d: &a%d [*a%d, *a%d]\n", i+1, i+1, i, i)
	}
	const tooLarge = "expand the file by more than 4 MiB"
	for name, c := range map[string]struct{ text, want string }{
		"long text":  {repeat(200_000, 10_000), "line 2: invalid YAML: aliases such as *a " + tooLarge},
		"nested":     {nested, tooLarge},
		"merge keys": {"a: &a {k: " + strings.Repeat("x", 1<<20) + "}\nb:\n" + strings.Repeat("- <<: *a\n", 5), tooLarge},
		"cycle":      {"a: &a [*a]\n", "inside its own anchor"},
	} {
		_, errRead := Read([]byte(c.text))
		_, errOne := One([]byte(c.text))
		_, errValues := Values([]byte(c.text))
		for _, err := range []error{errRead, errOne, errValues} {
			if err == nil || !strings.Contains(err.Error(), c.want) {
				t.Errorf("%s: got %v, want %s", name, err, c.want)
			}
		}
	}
	if _, err := Read([]byte(strings.Repeat("---\n"+repeat(1000, 100), 50))); err == nil {
		t.Error("the limit applies to each document instead of the file")
	}
}

func TestOrdinaryAliases(t *testing.T) {
	text := []byte("a: &labels {app: cart}\nb: *labels\nc: {<<: *labels, path: '/*'}\n")
	got, err := One(text)
	if want := `{"a":{"app":"cart"},"b":{"app":"cart"},"c":{"app":"cart","path":"/*"}}`; string(got) != want {
		t.Errorf("got %s, %v", got, err)
	}
	if got, want := Expansion(text), 2*(3*nodeSize+len("appcart")); got != want {
		t.Errorf("expansion is %d, want %d", got, want)
	}
}

func TestNestedLists(t *testing.T) {
	docs, err := Read([]byte("{kind: List, items: [{kind: A}, {kind: List, items: [{kind: B}, {kind: C}]}]}"))
	if err != nil || len(docs) != 3 || docs[2].Kind != "C" || docs[2].Item != 1 {
		t.Errorf("got %+v, %v", docs, err)
	}
}
