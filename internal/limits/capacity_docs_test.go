package limits

import (
	"io/fs"
	"os"
	"path/filepath"
	"regexp"
	"strings"
	"testing"
)

// Findings and alerts send their readers to the tables in docs/reference/limits.md.
func TestEveryLimitIsDocumented(t *testing.T) {
	page, err := os.ReadFile("../../docs/reference/limits.md")
	if err != nil {
		t.Fatal(err)
	}
	_, table, _ := strings.Cut(string(page), "\n## Capacity\n")
	table, _, _ = strings.Cut(table, "\n## ")
	documented := map[string]bool{}
	for _, m := range regexp.MustCompile("(?m)^\\| `(\\w+)` \\|").FindAllStringSubmatch(table, -1) {
		documented[m[1]] = true
	}
	declaration := regexp.MustCompile(`(?:limits\.DeclareCapacity\([\w.]+, |\tdeclare\()"(\w+)"`)
	declared := map[string]bool{}
	err = filepath.WalkDir("../..", func(path string, _ fs.DirEntry, err error) error {
		if err != nil || !strings.HasSuffix(path, ".go") || strings.HasSuffix(path, "_test.go") {
			return err
		}
		code, err := os.ReadFile(path)
		if !strings.Contains(string(code), "limits.DeclareCapacity(") {
			return err
		}
		for _, m := range declaration.FindAllStringSubmatch(string(code), -1) {
			if declared[m[1]] = true; !documented[m[1]] {
				t.Errorf("%s: test/reference/testdata/limits.txt has no row for %s", path, m[1])
			}
		}
		return nil
	})
	if err != nil {
		t.Fatal(err)
	}
	for name := range documented {
		if !declared[name] {
			t.Errorf("test/reference/testdata/limits.txt has a row for %s, which is not declared", name)
		}
	}
}
