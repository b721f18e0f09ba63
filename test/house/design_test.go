package house

import (
	"go/ast"
	"path"
	"regexp"
	"testing"
)

func TestDesignNamesRealFunctions(t *testing.T) {
	declared := map[string]bool{}
	for _, f := range sources(t, repository) {
		for _, decl := range f.Decls {
			if fn, ok := decl.(*ast.FuncDecl); ok {
				name := fn.Name.Name
				if fn.Recv != nil {
					name = receiver(fn) + "." + name
				}
				declared[path.Dir(f.path)+": "+name] = true
			}
		}
	}
	named := regexp.MustCompile("`([a-z/]+: [\\w.]+)`").FindAllStringSubmatch(read(t, "DESIGN.md"), -1)
	if len(named) < 30 {
		t.Errorf("DESIGN.md names only %d functions", len(named))
	}
	for _, m := range named {
		if !declared[m[1]] {
			t.Errorf("DESIGN.md names %s, which does not exist", m[1])
		}
	}
}
