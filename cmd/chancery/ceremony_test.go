package main

import (
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/rogpeppe/go-internal/testscript"
)

const ceremonyDoc = "../../docs/security/ceremony.md"

// TestCeremonyReference checks that docs/security/ceremony.md has a row for every config field and no others, and that
// each field's comment begins with its name.
func TestCeremonyReference(t *testing.T) {
	data, err := os.ReadFile(ceremonyDoc)
	if err != nil {
		t.Fatal(err)
	}
	text := string(data)
	_, reference, _ := strings.Cut(text, "\n## Every field\n")
	reference, _, _ = strings.Cut(reference, "\n## ")
	known := map[string]bool{}
	for _, f := range configFields(t, "../../ca/ceremony/config.go") {
		known[f.name] = true
		if !strings.Contains(reference, "| `"+f.name+"` |") {
			t.Errorf("docs/security/ceremony.md has no row for `%s` (%s)", f.name, f.owner)
		}
		if name := f.owner[strings.LastIndex(f.owner, ".")+1:]; !strings.HasPrefix(f.doc, name+" ") {
			t.Errorf("%s has no comment that begins with its name", f.owner)
		}
	}
	for line := range strings.Lines(reference) {
		if name, _, ok := strings.Cut(strings.TrimPrefix(line, "| `"), "` |"); ok && strings.HasPrefix(line, "| `") && !known[name] {
			t.Errorf("docs/security/ceremony.md has a row for `%s`, which is no field", name)
		}
	}
}

// TestCeremonyWalkThrough runs the files and commands of docs/security/ceremony.md as they stand there.
func TestCeremonyWalkThrough(t *testing.T) {
	data, err := os.ReadFile(ceremonyDoc)
	if err != nil {
		t.Fatal(err)
	}
	var commands, files strings.Builder
	for i, block := range strings.Split(string(data), "```") {
		if i%2 == 0 {
			continue
		}
		if text, ok := strings.CutPrefix(block, "yaml\n# "); ok {
			name, content, _ := strings.Cut(text, "\n")
			fmt.Fprintf(&files, "-- %s --\n%s", name, content)
		} else if text, ok := strings.CutPrefix(block, "sh\n"); ok {
			commands.WriteString(text)
		} else {
			t.Errorf("a block of another kind: %.40q", block)
		}
	}
	script := "exec sh -eu walk.sh\n! stderr .\nexists made-2026/root-key.pem made-2027/issuer-2-classic.pem roots.pem\n" +
		"grep '<ID of root-key.pem>' review.txt\ngrep 'root +active' show.txt\n-- walk.sh --\n" +
		strings.ReplaceAll(commands.String(), "authority show -c server.yaml", "authority show -c server.yaml > show.txt") + files.String()
	path := filepath.Join(t.TempDir(), "walk.txtar")
	if err := os.WriteFile(path, []byte(script), 0o600); err != nil {
		t.Fatal(err)
	}
	testscript.Run(t, testscript.Params{Files: []string{path}, RequireExplicitExec: true})
}

func between(t *testing.T, text, from, to string) string {
	t.Helper()
	a := strings.Index(text, from)
	if a < 0 {
		t.Fatalf("there is no %q", from)
	}
	b := strings.Index(text[a:], to)
	if b < 0 {
		t.Fatalf("there is no %q", to)
	}
	return text[a : a+b]
}
