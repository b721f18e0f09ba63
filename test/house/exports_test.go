package house

import (
	"flag"
	"go/ast"
	"go/token"
	"os"
	"path"
	"slices"
	"strconv"
	"strings"
	"testing"
	"testing/fstest"
)

var update = flag.Bool("update", false, "rewrite "+exportList+" from the source")

const exportList = "testdata/exports.txt"

const exportListHeader = `# The exports of the public packages that the README does not support. Once a name is released, TestGoAPI in
# test/compat keeps it forever, so add one only if it cannot be unexported or internal. See CONTRIBUTING.md.
`

// supported are the packages that other programs may use. They can gain exports freely.
var supported = []string{"trust", "trust/mtls", "trust/spiffebundle", "api/chanceryv1", "api/istiosecurity"}

func TestUnsupportedPackagesGainNoExports(t *testing.T) {
	found := unsupportedExports(sources(t, repository))
	if *update {
		if err := os.WriteFile(exportList, []byte(exportListHeader+strings.Join(found, "\n")+"\n"), 0o644); err != nil {
			t.Fatal(err)
		}
	}
	data, err := os.ReadFile(exportList)
	if err != nil {
		t.Fatal(err)
	}
	listed := strings.Split(strings.TrimSpace(strings.TrimPrefix(string(data), exportListHeader)), "\n")
	const command = "go test ./test/house -run GainNoExports -update"
	if added := missingFrom(listed, found); len(added) > 0 {
		t.Errorf("unsupported public packages have new exports, which a release would freeze:\n\t%s\n"+
			"Unexport them, or move them to a package under internal/. If neither is possible, add them to "+
			"test/house/%s with `%s`, and say why in the commit.", strings.Join(added, "\n\t"), exportList, command)
	}
	if gone := missingFrom(found, listed); len(gone) > 0 {
		t.Errorf("test/house/%s lists exports that no longer exist:\n\t%s\n"+
			"Restore those that were released. Remove the others from the list with `%s`.",
			exportList, strings.Join(gone, "\n\t"), command)
	}
}

func TestReadmeNamesTheSupportedPackages(t *testing.T) {
	readme, err := os.ReadFile("../../README.md")
	if err != nil {
		t.Fatal(err)
	}
	for _, dir := range supported {
		if !strings.Contains(string(readme), "`"+dir+"`") {
			t.Errorf("README.md does not name %s; if it is no longer supported, remove it from supported", dir)
		}
	}
}

func TestExportsOfEveryKindAreFound(t *testing.T) {
	files := fstest.MapFS{}
	for name, source := range map[string]string{
		"a/a.go": `package a; import other "` + module + `/internal/b"; import "` + module + `/trust"
			const C, c = 1, 2; var V int; func F() {}; func f() {}
			type T struct { Field, field int; *embedded; trust.ID }; func (*T) Method() {}; func (T) method() {}
			type embedded struct{ Promoted int; *T }; type hidden struct{ Field int }; func (hidden) Method() {}
			type G[K, V any] struct{}; func (G[K, V]) Method() {}
			type I interface{ Method() }; type Alias = other.B; type Public = trust.ID`,
		"a/a_windows.go":   "package a; func Windows() {}",
		"a/a_test.go":      "package a; func TestA() {}",
		"a/testdata/a.go":  "package a; func Data() {}",
		"a/internal/a.go":  "package a; func Internal() {}",
		"internal/b/b.go":  "package b; type B struct{ Field int }; func (B) Method() {}; func Internal() {}",
		"trust/trust.go":   "package trust; type ID struct{ Supported int }",
		"trust/sub/sub.go": "package sub; func F() {}",
		"cmd/main.go":      "package main; func Main() {}",
	} {
		files[name] = &fstest.MapFile{Data: []byte(source)}
	}
	want := "a Alias, a Alias.Field, a C, a F, a G, a I, a I.Method, a Public, a T, " +
		"a T.Field, a T.ID, a T.Promoted, a T.T, a V, a Windows, trust/sub F"
	if got := strings.Join(unsupportedExports(sources(t, files)), ", "); got != want {
		t.Errorf("got  %s\nwant %s", got, want)
	}
}

// missingFrom returns the names that a list lacks.
func missingFrom(list, names []string) []string {
	sorted := slices.Sorted(slices.Values(list))
	return slices.DeleteFunc(slices.Clone(names), func(name string) bool {
		_, found := slices.BinarySearch(sorted, name)
		return found
	})
}

// symbol is a top-level name in a package.
type symbol struct{ dir, name string }

func (s symbol) public() bool {
	return token.IsExported(s.name) && !strings.Contains("/"+s.dir+"/", "/internal/")
}

// declarations are the top-level names of all packages.
type declarations struct {
	members map[symbol][]string // the fields of a struct, or the methods of an interface
	bases   map[symbol][]symbol // the types that a type is an alias of, is defined as, or embeds
}

// unsupportedExports returns sorted lines of the forms "DIRECTORY Name" and "DIRECTORY Type.Member". It omits
// the methods of concrete types, which any type may gain.
func unsupportedExports(files []source) (lines []string) {
	d := declarations{map[symbol][]string{}, map[symbol][]symbol{}}
	for _, f := range files {
		if f.Name.Name != "main" && !strings.HasSuffix(f.path, "_test.go") {
			d.addFile(f)
		}
	}
	for s := range d.members {
		if !s.public() || slices.Contains(supported, s.dir) {
			continue
		}
		lines = append(lines, s.dir+" "+s.name)
		for _, member := range d.membersOf(s, map[symbol]bool{}) {
			if token.IsExported(member) {
				lines = append(lines, s.dir+" "+s.name+"."+member)
			}
		}
	}
	slices.Sort(lines)
	return slices.Compact(lines)
}

// membersOf includes the members that a type exposes from internal and unexported types.
func (d declarations) membersOf(s symbol, seen map[symbol]bool) []string {
	seen[s] = true
	all := slices.Clone(d.members[s])
	for _, base := range d.bases[s] {
		if !base.public() && !seen[base] {
			all = append(all, d.membersOf(base, seen)...)
		}
	}
	return all
}

func (d declarations) add(s symbol, members ...string) {
	d.members[s] = append(d.members[s], members...)
}

func (d declarations) addFile(f source) {
	dir := path.Dir(f.path)
	for _, decl := range f.Decls {
		switch decl := decl.(type) {
		case *ast.FuncDecl:
			if decl.Recv == nil {
				d.add(symbol{dir, decl.Name.Name})
			}
		case *ast.GenDecl:
			for _, spec := range decl.Specs {
				switch spec := spec.(type) {
				case *ast.TypeSpec:
					d.addType(f, symbol{dir, spec.Name.Name}, spec.Type)
				case *ast.ValueSpec:
					for _, name := range spec.Names {
						d.add(symbol{dir, name.Name})
					}
				}
			}
		}
	}
}

func (d declarations) addType(f source, s symbol, definition ast.Expr) {
	d.add(s)
	var fields []*ast.Field
	switch t := definition.(type) {
	case *ast.StructType:
		fields = t.Fields.List
	case *ast.InterfaceType:
		fields = t.Methods.List
	default:
		d.bases[s] = append(d.bases[s], f.typeName(t))
	}
	for _, field := range fields {
		for _, name := range field.Names {
			d.add(s, name.Name)
		}
		if len(field.Names) == 0 {
			embedded := f.typeName(field.Type)
			d.add(s, embedded.name)
			d.bases[s] = append(d.bases[s], embedded)
		}
	}
}

// typeName returns the named type in an expression such as *pkg.T[K]. Its dir is empty for a type of another module.
func (f source) typeName(e ast.Expr) symbol {
	switch e := e.(type) {
	case *ast.Ident:
		return symbol{path.Dir(f.path), e.Name}
	case *ast.StarExpr:
		return f.typeName(e.X)
	case *ast.IndexExpr:
		return f.typeName(e.X)
	case *ast.IndexListExpr:
		return f.typeName(e.X)
	case *ast.SelectorExpr:
		for _, imp := range f.Imports {
			imported, _ := strconv.Unquote(imp.Path.Value)
			name := path.Base(imported)
			if imp.Name != nil {
				name = imp.Name.Name
			}
			if dir, ours := strings.CutPrefix(imported, module+"/"); ours && name == e.X.(*ast.Ident).Name {
				return symbol{dir, e.Sel.Name}
			}
		}
		return symbol{name: e.Sel.Name}
	}
	return symbol{}
}
