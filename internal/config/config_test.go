package config

import (
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"
)

type inner struct {
	Name  string  `json:"name"`
	Rate  float64 `json:"rate,omitempty"`
	Count int     `json:"count,omitempty"`
	On    bool    `json:"enabled,omitempty"`
}

type outer struct {
	Title string   `json:"title"`
	List  []inner  `json:"list,omitempty"`
	Words []string `json:"words,omitempty"`
	UIDs  []uint32 `json:"uids,omitempty"`
	One   *inner   `json:"one,omitempty"`
}

func TestDecodeConfigErrorsNameTheField(t *testing.T) {
	for _, c := range []struct{ yaml, want string }{
		{"titel: x", `unknown field "titel"; did you mean "title"?`},
		{"Title: x", `unknown field "Title"`},
		{"list: [{name: a}, {nam: b}]", `unknown field "list[1].nam"; did you mean "name"?`},
		{"one: {x/y: 1}", `unknown field "one.x/y"`},
		{"title: true", "title should be a string; quote it"},
		{"title: 3", "title should be a string, not a number: write a duration like 90s"},
		{"list: {name: a}", "list should be a list"},
		{"list: [a]", "list[0] should be a mapping with fields such as name, rate"},
		{"list: [{rate: fast}]", "list[0].rate should be a number"},
		{"list: [{count: 1.5}]", "list[0].count should be a whole number"},
		{"list: [{enabled: maybe}]", "list[0].enabled should be true or false"},
		{"uids: [-1]", "uids[0] should be a whole number from 0"},
		{"title: a\ntitle: b", `line 2: key "title" occurs twice`},
		{"- a", "expected a mapping with fields such as title, list"},
		{"  title: x\nuids: [1]", "line 1: unexpected content after the document"},
		{"a: b: c", "mapping values are not allowed"},
		{"title: x\n---\nbogus: 1", "line 3: unexpected second YAML document"},
		{"---\ntitle: x\n...\n# and\n--- {bogus: 1}", "line 5: unexpected second YAML document"},
	} {
		err := Decode([]byte(c.yaml), new(outer))
		if err == nil || !strings.Contains(err.Error(), c.want) || strings.Contains(err.Error(), "\n") {
			t.Errorf("%q: got %v, want %q in one line", c.yaml, err, c.want)
		}
	}
	var o outer
	if err := Decode([]byte("title: x\nlist: [{name: a, rate: 2, count: 3, enabled: true}]\nuids: [0, 7]\n"), &o); err != nil {
		t.Fatal(err)
	}
	if o.Title != "x" || o.List[0] != (inner{"a", 2, 3, true}) || len(o.UIDs) != 2 {
		t.Errorf("got %+v", o)
	}
	for _, one := range []string{"---\ntitle: x\n---\n", "%YAML 1.1\n# c\n--- # d\ntitle: x\n...\n\n", "title: |\n  ---\n  x\n"} {
		if err := Decode([]byte(one), new(outer)); err != nil {
			t.Errorf("%q: %v", one, err)
		}
	}
}

func TestReadConfig(t *testing.T) {
	big := filepath.Join(t.TempDir(), "big.yaml")
	if err := os.WriteFile(big, make([]byte, maxConfig+1), 0o600); err != nil {
		t.Fatal(err)
	}
	for path, want := range map[string]string{"": "use -c FILE", big: "larger than", "/nonexistent": "no such file", t.TempDir(): "is a directory"} {
		if _, err := Read(path); err == nil || !strings.Contains(err.Error(), want) {
			t.Errorf("%q: got %v, want %q", path, err, want)
		}
	}
}

func TestValues(t *testing.T) {
	for in, want := range map[string]time.Duration{"": 0, "90s": 90 * time.Second, "24h": 24 * time.Hour} {
		if d, err := Duration("f", in); err != nil || d != want {
			t.Errorf("%q: got %s, %v", in, d, err)
		}
	}
	for _, in := range []string{"90", "1day", "-1d", "-1s", "x"} {
		if _, err := Duration("clusters[0].maxRenewalAge", in); err == nil || !strings.HasPrefix(err.Error(), "clusters[0].maxRenewalAge: ") || !strings.Contains(err.Error(), "like 90s") {
			t.Errorf("%q: got %v", in, err)
		}
	}
	for addr, ok := range map[string]bool{"127.0.0.1:0": true, ":8443": true, "[::1]:443": true, "host:x": false, "host": false, "1.2.3.4:99999": false, "": false} {
		if err := CheckAddress("listen", addr); (err == nil) != ok {
			t.Errorf("%q: got %v", addr, err)
		}
	}
	rel := "a/b"
	abs := "/c"
	none := ""
	t.Chdir(t.TempDir())
	if err := Absolute("conf/server.yaml", &rel, &abs, &none); err != nil {
		t.Fatal(err)
	}
	wd, err := os.Getwd()
	if err != nil {
		t.Fatal(err)
	}
	if rel != filepath.Join(wd, "conf/a/b") || abs != "/c" || none != "" {
		t.Errorf("got %q %q %q", rel, abs, none)
	}
}
