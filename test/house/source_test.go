package house

import (
	"go/ast"
	"go/parser"
	"go/token"
	"io/fs"
	"os"
	"path"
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
