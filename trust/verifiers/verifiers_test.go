package verifiers

import (
	"fmt"
	"os"
	"slices"
	"strings"
	"testing"
)

func TestVersionsWithoutARow(t *testing.T) {
	root := Keys(Root, "mldsa65")
	leaf := Keys(Leaf, "mldsa87")
	for _, c := range []struct {
		id    string
		needs Features
		want  Verdict
	}{
		{"envoy/1.36.4", root, Verdict{Rejects: root}},
		{"envoy/1.30.0", root | RSAPSS, Verdict{Rejects: root, Unknown: RSAPSS}},
		{"envoy/1.38.0", root | RSAPSS, Verdict{Unknown: root}},
		{"envoy/1.40.0", root | leaf, Verdict{Unknown: leaf}},
		{"envoy/1.40.0+configured", root | leaf, Verdict{}},
		{"envoy/1.36.4+configured", leaf, Verdict{Rejects: leaf}},
		{"envoy/2.0", root | edLeaf, Verdict{Unknown: edLeaf}},
		{"envoy", root | RSAPSS | edLeaf, Verdict{Rejects: edLeaf, Unknown: root}},
		{"go/1.27rc1", root, Verdict{}},
		{"go/1.25.3", root | RSAPSS, Verdict{Rejects: root}},
		{"linkerd/2.19", RSAPSS, Verdict{Rejects: RSAPSS}},
		{"istio", root | RSAPSS, Verdict{Unknown: root}},
		{"nginx/1.40", root | Keys(Root, "p256", "p384", "rsa"), Verdict{Unknown: root}},
		{"", Keys(Issuer, "ed25519") | Keys(Leaf, "p256"), Verdict{Unknown: Keys(Issuer, "ed25519")}},
		{"go/1.27", Keys(Root, "dsa"), Verdict{Unknown: OtherKey}},
	} {
		if got := Parse(c.id).Check(c.needs); got != c.want {
			t.Errorf("%q with %s: got %+v, want %+v", c.id, c.needs, got, c.want)
		}
	}
	if d := Self().Check(PostQuantum); !d.OK() {
		t.Errorf("this program, %s, %s", Self(), d)
	}
}

func TestClasses(t *testing.T) {
	for id, want := range map[string]string{
		"envoy/1.22": "Envoy before 1.36", "envoy/1.36.4": "Envoy 1.36", "envoy/1.39": "Envoy 1.37 to 1.39",
		"envoy/2.0+configured": "Envoy 1.41 or later", "envoy": "Envoy", "linkerd/2.19": "Linkerd's proxy",
		"go/1.12": "Go before 1.23", "go/1.27.3": "Go 1.27", "openssl/1.1": "OpenSSL before 3.0", "x": "an unknown program",
	} {
		v := Parse(id)
		if class := Parse(v.Class().ID()); class.ClassName() != want || class.Check(listed) != v.Check(listed) {
			t.Errorf("%s: class %q with %+v; want %q with %+v", id, class.ClassName(), class.Check(listed), want, v.Check(listed))
		}
	}
}

func TestTableIsConsistent(t *testing.T) {
	for i, r := range table {
		if r.accepts&r.rejects != 0 || (r.accepts|r.rejects)&r.configurable != 0 || r.Program == "" {
			t.Errorf("%s has a cell with two values", r.Verifier)
		}
		if i > 0 && table[i-1].Program == r.Program && table[i-1].compare(r.Verifier) >= 0 {
			t.Errorf("%s is out of order", r.Verifier)
		}
		want := Verdict{Rejects: r.rejects, Unknown: listed &^ (r.accepts | r.rejects)}
		if got := r.Check(listed); got != want {
			t.Errorf("%s: got %+v, want its row, %+v", r.Verifier, got, want)
		}
	}
}

func TestObjections(t *testing.T) {
	got := Objections(Keys(Root, "mldsa65", "p256") | URIConstraints | RSAPSS)
	want := []string{
		"Envoy 1.36, ztunnel, Linkerd's proxy, Go 1.23 to 1.26, OpenSSL 3.0 and SPIRE 1.13 reject ML-DSA-65 roots",
		"Linkerd's proxy rejects RSA-PSS signatures", "ztunnel and Linkerd's proxy reject URI name constraints",
	}
	if !slices.Equal(got, want) {
		t.Errorf("got %q, want %q", got, want)
	}
	if got := Objections(Universal); got != nil {
		t.Errorf("objections to what all accept: %q", got)
	}
}

func FuzzParse(f *testing.F) {
	for _, s := range []string{"", "envoy/1.40.0+configured", "go/1.27rc1", "go/-1.2", "envoy/99999999999.1", "a+configured"} {
		f.Add(s)
	}
	f.Fuzz(func(t *testing.T, s string) {
		if v := Parse(s); Parse(v.ID()) != v || len(v.ID()) > 40 {
			t.Errorf("%q gives %+v, whose ID is %q", s, v, v.ID())
		} else if class := Parse(v.Class().ID()); class.Check(listed) != v.Check(listed) || class.Class() != class {
			t.Errorf("%q is not like its class, %s", s, class.ID())
		}
	})
}

func (r row) cell(one Features) string {
	text := "?"
	switch {
	case r.accepts&one != 0:
		text = "yes"
	case r.rejects&one != 0:
		text = "no"
	case r.configurable&one != 0:
		text = "if configured"
	}
	if r.tested&one == 0 && text != "?" {
		return "(" + text + ")"
	}
	return text
}

// manualTable has a column for each row of the table. Features with the same cells share a line.
func manualTable() string {
	head := "| Feature |"
	rule := "| --- |"
	for _, r := range table {
		head = head + " " + r.String() + " |"
		rule += " --- |"
	}
	var order []string
	features := map[string]Features{}
	for one := range listed.All() {
		cells := ""
		for _, r := range table {
			cells += " " + r.cell(one) + " |"
		}
		if one&Universal != 0 {
			cells += " "
		}
		if features[cells] |= one; !slices.Contains(order, cells) {
			order = append(order, cells)
		}
	}
	text := head + "\n" + rule + "\n"
	for _, cells := range order {
		text += fmt.Sprintf("| %s |%s\n", features[cells], strings.TrimRight(cells, " "))
	}
	return text + "\nEvery program, also one that is not listed, is assumed to accept these:\n" + Universal.String() + ".\n"
}

func TestManualHasTheTable(t *testing.T) {
	const page, marker = "../../docs/integrations/verifiers.md", "-run Manual -->\n"
	data, err := os.ReadFile(page)
	if err != nil {
		t.Fatal(err)
	}
	intro, _, _ := strings.Cut(string(data), marker)
	switch want := intro + marker + "\n" + manualTable(); {
	case want == string(data):
	case os.Getenv("CHANCERY_UPDATE_DOCS") != "1":
		t.Errorf("%s is out of date; run this test with CHANCERY_UPDATE_DOCS=1", page)
	default:
		if err := os.WriteFile(page, []byte(want), 0o644); err != nil {
			t.Fatal(err)
		}
	}
}
