package reference

import (
	"flag"
	"go/ast"
	"go/parser"
	"go/token"
	"io/fs"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"testing"
)

var update = flag.Bool("update", false, "rewrite the generated pages")

const root = "../.."

var positions = token.NewFileSet()

// parsed has the product's files, without tests, by directory.
var parsed = sync.OnceValues(func() (map[string][]*ast.File, error) {
	all := map[string][]*ast.File{}
	err := fs.WalkDir(os.DirFS(root), ".", func(path string, d fs.DirEntry, err error) error {
		switch {
		case err != nil || path == ".":
			return err
		case d.IsDir() && (d.Name()[0] == '.' || slices.Contains([]string{"test", "testdata", "examples"}, d.Name())):
			return fs.SkipDir
		case filepath.Ext(path) != ".go" || strings.HasSuffix(path, "_test.go") || strings.HasSuffix(path, ".pb.go"):
			return nil
		}
		file, err := parser.ParseFile(positions, filepath.Join(root, path), nil, parser.SkipObjectResolution)
		all[filepath.Dir(path)] = append(all[filepath.Dir(path)], file)
		return err
	})
	return all, err
})

func product(t *testing.T) map[string][]*ast.File {
	t.Helper()
	all, err := parsed()
	if err != nil {
		t.Fatal(err)
	}
	return all
}

func read(t *testing.T, path string) string {
	t.Helper()
	data, err := os.ReadFile(path)
	if err != nil {
		t.Fatal(err)
	}
	return string(data)
}

// checkPage compares a page with the text that was generated from a source. With -update, it rewrites the page.
func checkPage(t *testing.T, page, source, text string) {
	t.Helper()
	text = "<!-- Generated from test/reference/" + source + " by: go test ./test/reference -update -->\n\n" + text
	path := filepath.Join(root, page)
	if *update && !t.Failed() {
		if err := os.WriteFile(path, []byte(text), 0o644); err != nil {
			t.Fatal(err)
		}
	}
	if read(t, path) != text {
		t.Errorf("%s is out of date; edit test/reference/%s, and run: go test ./test/reference -update", page, source)
	}
}
