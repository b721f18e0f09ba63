package main

import (
	"fmt"
	"go/ast"
	"go/build/constraint"
	"go/parser"
	"go/token"
	"io/fs"
	"maps"
	"path"
	"regexp"
	"slices"
	"strconv"
	"strings"
)

const module = "github.com/chancery-project/chancery"

// tree is what the stages need to know of the repository. It comes from the syntax alone, so nothing is compiled.
type tree struct {
	fs       fs.FS
	files    []string        // sorted
	packages map[string]*pkg // by directory
}

// pkg is a directory of Go files, with its internal and external tests.
type pkg struct {
	dir          string
	module       string // the directory of its go.mod
	imports      []string
	testImports  []string
	readsShort   bool // a file that is no test calls testing.Short
	readsFull    bool // a file that is no test calls process.Full
	concurrent   bool // a file starts a goroutine or a server, or synchronizes
	executes     bool // a file that is no test can start a process
	testsExecute bool // a test file can
	tests        []*test
	declarations map[string][]*declaration // of the test files, by name
}

// test is a top-level test, fuzz target or example.
type test struct {
	dir, name string
	build     constraint.Expr // nil if its file is always built
	long      bool            // it has a long form, which process.Full selects
	shortens  bool            // -short, or a user other than root, may skip or shorten it
	readsDocs bool
	pages     []string // the names of the Markdown files that it may read
}

func (t *test) String() string { return t.dir + " " + t.name }

// declaration is a function, method, variable or constant in a test file.
type declaration struct {
	uses     []string
	packages []string // the directories of the imported packages that it uses
	long     bool
	short    bool
	docs     bool
	pages    []string
}

// topLevel matches the project's files in its top directory, where people also leave logs and notes.
var topLevel = regexp.MustCompile(`^(go\.mod|go\.sum|Makefile|LICENSE|.*\.md|.*\.go)$`)

// ignored reports whether a path is a build product or belongs to a tool, such as an editor.
func ignored(name string, isDir bool) bool {
	base := path.Base(name)
	if name == base && !isDir && !topLevel.MatchString(name) {
		return true
	}
	hidden := strings.HasPrefix(base, ".") && !slices.Contains([]string{".", ".ci", ".github", ".helmignore"}, base)
	return hidden || name == "bin" || name == "dist" || path.Ext(base) == ".test" || path.Ext(base) == ".out"
}

func listFiles(root fs.FS) (files []string, err error) {
	err = fs.WalkDir(root, ".", func(name string, d fs.DirEntry, err error) error {
		switch {
		case err != nil:
			return err
		case d.IsDir() && ignored(name, true):
			return fs.SkipDir
		case !d.IsDir() && !ignored(name, false):
			files = append(files, name)
		}
		return nil
	})
	slices.Sort(files)
	return files, err
}

func readTree(root fs.FS) (*tree, error) {
	files, err := listFiles(root)
	if err != nil {
		return nil, err
	}
	t := &tree{fs: root, files: files, packages: map[string]*pkg{}}
	for _, name := range files {
		if path.Ext(name) == ".go" && !inTestdata(name) {
			if err := t.parse(name); err != nil {
				return nil, err
			}
		}
	}
	for _, p := range t.packages {
		for _, test := range p.tests {
			t.trace(p, test)
		}
	}
	return t, nil
}

func inTestdata(name string) bool { return strings.Contains("/"+name, "/testdata/") }

func (t *tree) dirs() []string { return slices.Sorted(maps.Keys(t.packages)) }

func (t *tree) packageIn(dir string) *pkg {
	if t.packages[dir] == nil {
		p := &pkg{dir: dir, module: dir, declarations: map[string][]*declaration{}}
		for p.module != "." && !slices.Contains(t.files, p.module+"/go.mod") {
			p.module = path.Dir(p.module)
		}
		t.packages[dir] = p
	}
	return t.packages[dir]
}

var (
	testName    = regexp.MustCompile(`^(Test|Fuzz|Example)($|[^a-z])`)
	pageName    = regexp.MustCompile(`^[\w./-]*\.md$`)
	callsShort  = regexp.MustCompile(`testing\.Short\(\)`)
	concurrency = regexp.MustCompile(`(?m)^\s*go \w|\.Go\(|"sync|t\.Parallel|AfterFunc|synctest|httptest|net\.Listen`)
	shortening  = regexp.MustCompile(`^(testing\.Short|os\.Gete?uid|testenv\.(Is|Need)(Root|Privilege[ds]))$`)
	execution   = regexp.MustCompile(`"os/exec"|/testscript"|/go/packages"|"go/importer"|StartProcess\(|ForkExec\(`)
	callsFull   = regexp.MustCompile(`process\.Full\(\)`)
)

func (t *tree) parse(name string) error {
	source, err := fs.ReadFile(t.fs, name)
	if err != nil {
		return err
	}
	isTest := strings.HasSuffix(name, "_test.go")
	mode := parser.ImportsOnly
	if isTest {
		mode = parser.ParseComments | parser.SkipObjectResolution
	}
	file, err := parser.ParseFile(token.NewFileSet(), name, source, mode)
	if err != nil {
		return err
	}
	// directories, by their names in the file
	p := t.packageIn(path.Dir(name))
	imports := map[string]string{}
	p.concurrent = p.concurrent || concurrency.Match(source)
	for _, spec := range file.Imports {
		if dir, ours := strings.CutPrefix(strings.Trim(spec.Path.Value, `"`), module+"/"); ours {
			name := path.Base(dir)
			if spec.Name != nil {
				name = spec.Name.Name
			}
			imports[name] = dir
		}
	}
	if !isTest {
		p.imports = slices.AppendSeq(p.imports, maps.Values(imports))
		p.readsShort = p.readsShort || callsShort.Match(source)
		p.readsFull = p.readsFull || callsFull.Match(source)
		p.executes = p.executes || execution.Match(source)
		return nil
	}
	p.testsExecute = p.testsExecute || execution.Match(source)
	p.testImports = slices.AppendSeq(p.testImports, maps.Values(imports))
	return p.addTestFile(name, file, imports)
}

func (p *pkg) addTestFile(name string, file *ast.File, imports map[string]string) (err error) {
	var build constraint.Expr
	for _, group := range file.Comments {
		for _, c := range group.List {
			if c.Pos() < file.Package && constraint.IsGoBuild(c.Text) {
				if build, err = constraint.Parse(c.Text); err != nil {
					return fmt.Errorf("%s: %w", name, err)
				}
			}
		}
	}
	for _, d := range file.Decls {
		switch d := d.(type) {
		case *ast.FuncDecl:
			p.declare(d.Name.Name, d, imports)
			if d.Recv == nil && d.Name.Name != "TestMain" && testName.MatchString(d.Name.Name) {
				p.tests = append(p.tests, &test{dir: p.dir, name: d.Name.Name, build: build})
			}
		case *ast.GenDecl:
			for _, spec := range d.Specs {
				if value, ok := spec.(*ast.ValueSpec); ok {
					for _, name := range value.Names {
						p.declare(name.Name, value, imports)
					}
				}
			}
		}
	}
	return nil
}

func (p *pkg) declare(name string, node ast.Node, imports map[string]string) {
	d := &declaration{}
	ast.Inspect(node, func(n ast.Node) bool {
		switch n := n.(type) {
		case *ast.Ident:
			d.uses = append(d.uses, n.Name)
		case *ast.SelectorExpr:
			if from, ok := n.X.(*ast.Ident); ok {
				d.long = d.long || (n.Sel.Name == "Full" && strings.HasSuffix(from.Name, "process"))
				d.short = d.short || shortening.MatchString(from.Name+"."+n.Sel.Name)
				if dir := imports[from.Name]; dir != "" && n.Sel.Name != "Full" {
					d.packages = append(d.packages, dir)
				}
			}
		case *ast.BasicLit:
			text, _ := strconv.Unquote(n.Value)
			if pageName.MatchString(text) {
				d.pages = append(d.pages, path.Base(text))
			}
			d.docs = d.docs || len(d.pages) > 0 || strings.Contains(text, `\.md`) // or a pattern for pages
		}
		return true
	})
	p.declarations[name] = append(p.declarations[name], d)
}

// trace finds what a test does through its helpers. It follows names without their types, so it may find too much,
// which only makes a stage run more.
func (t *tree) trace(p *pkg, test *test) {
	seen := map[string]bool{}
	packages := []string{p.dir}
	for queue := []string{test.name, "TestMain", "init"}; len(queue) > 0; queue = queue[1:] {
		if seen[queue[0]] {
			continue
		}
		seen[queue[0]] = true
		for _, d := range p.declarations[queue[0]] {
			test.long = test.long || d.long
			test.shortens = test.shortens || d.short
			test.readsDocs = test.readsDocs || d.docs
			test.pages = append(test.pages, d.pages...)
			packages = append(packages, d.packages...)
			queue = append(queue, d.uses...)
		}
	}
	test.shortens = test.shortens || slices.ContainsFunc(t.withImports(packages), func(p *pkg) bool { return p.readsShort })
}

// testsStartProcesses reports whether any test of a package may start a process, itself or through another package.
func (t *tree) testsStartProcesses(dir string) bool {
	used := []string{dir}
	for _, namesakes := range t.packages[dir].declarations {
		for _, d := range namesakes {
			used = append(used, d.packages...)
		}
	}
	return t.packages[dir].testsExecute || slices.ContainsFunc(t.withImports(used), func(p *pkg) bool { return p.executes })
}

// withImports returns the packages in these directories, and those of this repository that they import, directly or not.
func (t *tree) withImports(dirs []string) (all []*pkg) {
	seen := map[string]bool{}
	for queue := slices.Clone(dirs); len(queue) > 0; queue = queue[1:] {
		if p := t.packages[queue[0]]; p != nil && !seen[p.dir] {
			seen[p.dir] = true
			all = append(all, p)
			queue = append(queue, p.imports...)
		}
	}
	return all
}
