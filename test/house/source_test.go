package house

import (
	"go/ast"
	"go/parser"
	"go/token"
	"io/fs"
	"os"
	"path"
	"slices"
	"strings"
	"testing"
)

var repository = os.DirFS("../..")

// source is a parsed Go file.
type source struct {
	*ast.File
	path string // relative to the repository's root
	fset *token.FileSet
}

// sources parses the Go files of a tree, with its tests and whatever their build constraints.
func sources(t *testing.T, tree fs.FS) (all []source) {
	t.Helper()
	fset := token.NewFileSet()
	err := fs.WalkDir(tree, ".", func(name string, d fs.DirEntry, err error) error {
		switch {
		case err != nil || name == ".":
			return err
		case d.IsDir() && (d.Name()[0] == '.' || d.Name() == "testdata" || name == "bin" || name == "dist"):
			return fs.SkipDir
		case d.IsDir() || path.Ext(name) != ".go":
			return nil
		}
		data, err := fs.ReadFile(tree, name)
		if err != nil {
			return err
		}
		f, err := parser.ParseFile(fset, name, data, parser.ParseComments|parser.SkipObjectResolution)
		all = append(all, source{f, name, fset})
		return err
	})
	if err != nil {
		t.Fatal(err)
	}
	return all
}

// A forwarder is a package with only a deprecated.go. Code review hides the files that are marked as generated, so the
// mark must not reach a deprecated.go in a package with other code.
func TestForwardersAreMarkedAsGenerated(t *testing.T) {
	data, err := fs.ReadFile(repository, ".gitattributes")
	if err != nil {
		t.Fatal(err)
	}
	lines := strings.Split(string(data), "\n")
	if !slices.Contains(lines, "deprecated.go linguist-generated") {
		t.Error(".gitattributes does not mark deprecated.go as linguist-generated")
	}
	for _, p := range packages(t) {
		exception := "/" + p.dir() + "/deprecated.go -linguist-generated"
		mixed := len(p.GoFiles) > 1 && slices.Contains(p.GoFiles, "deprecated.go")
		if mixed != slices.Contains(lines, exception) {
			t.Errorf(".gitattributes needs the line %q if, and only if, the package has other code too", exception)
		}
	}
}
