package house

import (
	"encoding/json"
	"errors"
	"go/ast"
	"go/parser"
	"go/token"
	"io"
	"os"
	"os/exec"
	"path"
	"path/filepath"
	"regexp"
	"strings"
	"testing"
)

const module = "github.com/chancery-project/chancery"

// maxFunction is the longest allowed function, in lines.
const maxFunction = 80

// pkg is what `go list -json` says of a package.
type pkg struct {
	ImportPath, Dir           string
	Imports, GoFiles          []string
	TestImports, XTestImports []string
}

func (p pkg) dir() string { return strings.TrimPrefix(strings.TrimPrefix(p.ImportPath, module), "/") }

func packages(t *testing.T) []pkg {
	t.Helper()
	cmd := exec.Command("go", "list", "-json=ImportPath,Dir,Imports,GoFiles,TestImports,XTestImports", module+"/...")
	cmd.Stderr = os.Stderr
	out, err := cmd.StdoutPipe()
	if err != nil {
		t.Fatal(err)
	}
	if err := cmd.Start(); err != nil {
		t.Fatal(err)
	}
	var all []pkg
	for dec := json.NewDecoder(out); ; {
		var p pkg
		if err := dec.Decode(&p); errors.Is(err, io.EOF) {
			break
		} else if err != nil {
			t.Fatal(err)
		}
		all = append(all, p)
	}
	if err := cmd.Wait(); err != nil {
		t.Fatal(err)
	}
	if len(all) < 10 {
		t.Fatalf("only %d packages found", len(all))
	}
	return all
}

func TestPackagesAreDocumented(t *testing.T) {
	for _, p := range packages(t) {
		docs := 0
		fset := token.NewFileSet()
		for _, name := range p.GoFiles {
			if strings.HasSuffix(name, ".pb.go") {
				continue
			}
			file := filepath.Join(p.Dir, name)
			f, err := parser.ParseFile(fset, file, nil, parser.ParseComments)
			if err != nil {
				t.Fatal(err)
			}
			if f.Doc != nil {
				docs++
			}
			checkFunctions(t, fset, p.dir()+"/"+name, f)
		}
		if docs != 1 {
			t.Errorf("%s has %d package comments; want 1", p.dir(), docs)
		}
		for _, bad := range []string{"util", "utils", "common", "pkg", "helpers", "internal"} {
			if path.Base(p.dir()) == bad {
				t.Errorf("%s: the name does not say what it owns", p.dir())
			}
		}
	}
}

func checkFunctions(t *testing.T, fset *token.FileSet, name string, f *ast.File) {
	for _, d := range f.Decls {
		fn, ok := d.(*ast.FuncDecl)
		if !ok {
			continue
		}
		if n := fset.Position(fn.End()).Line - fset.Position(fn.Pos()).Line; n > maxFunction {
			t.Errorf("%s: %s has %d lines; above %d one cannot see it whole", name, fn.Name.Name, n, maxFunction)
		}
		if fn.Name.IsExported() && fn.Doc == nil && (fn.Recv == nil || ast.IsExported(receiver(fn))) && !strings.Contains(name, "test/") {
			t.Errorf("%s: %s is exported and has no comment", name, fn.Name.Name)
		}
	}
}

func receiver(fn *ast.FuncDecl) string {
	e := fn.Recv.List[0].Type
	if s, ok := e.(*ast.StarExpr); ok {
		e = s.X
	}
	if i, ok := e.(*ast.IndexExpr); ok {
		e = i.X
	}
	if id, ok := e.(*ast.Ident); ok {
		return id.Name
	}
	return ""
}

// TestPagesNameRealTests checks that each test that test/README.md names as `directory: TestName` exists.
func TestPagesNameRealTests(t *testing.T) { namesRealTests(t, "test/README.md", 300) }

// namesRealTests checks the tests that a page names. The page's name is relative to the repository's root.
func namesRealTests(t *testing.T, name string, least int) {
	t.Helper()
	page, err := os.ReadFile(filepath.Join("../..", name))
	if err != nil {
		t.Fatal(err)
	}
	named := regexp.MustCompile("`([a-z][a-z0-9/]*): ((?:Test|Fuzz)[A-Za-z0-9_]+)`").FindAllStringSubmatch(string(page), -1)
	if len(named) < least {
		t.Fatalf("%s names only %d tests", name, len(named))
	}
	if n := len(regexp.MustCompile(`\b(Test|Fuzz)[A-Z]\w*`).FindAllString(string(page), -1)); n != len(named) {
		t.Errorf("%s names %d tests as `directory: TestName`, and %d in all; the others are not checked",
			name, len(named), n)
	}
	functions := map[string]string{} // source of the test files, by directory
	for _, n := range named {
		dir := n[1]
		test := n[2]
		if _, read := functions[dir]; !read {
			files, err := filepath.Glob(filepath.Join("../..", dir, "*_test.go"))
			if err != nil {
				t.Fatal(err)
			}
			for _, file := range files {
				data, err := os.ReadFile(file)
				if err != nil {
					t.Fatal(err)
				}
				functions[dir] += string(data)
			}
		}
		if !strings.Contains(functions[dir], "\nfunc "+test+"(") {
			t.Errorf("%s names %s in %s, which is not there", name, test, dir)
		}
	}
}

// TestFaultsAreForTests checks that production code does not use the fault injection hooks of internal/durable.
func TestFaultsAreForTests(t *testing.T) {
	for _, p := range packages(t) {
		if p.dir() == "internal/durable" || p.dir() == "internal/durable/durabletest" {
			continue
		}
		for _, imp := range p.Imports {
			if imp == module+"/ca/durable/durabletest" {
				t.Errorf("%s imports durabletest", p.dir())
			}
		}
		for _, name := range p.GoFiles {
			data, err := os.ReadFile(filepath.Join(p.Dir, name))
			if err != nil {
				t.Fatal(err)
			}
			if strings.Contains(string(data), "durable.Inject(") {
				t.Errorf("%s/%s calls durable.Inject", p.dir(), name)
			}
		}
	}
}
