// Command apidiff runs golang.org/x/exp/apidiff on the module in the working directory.
//
//	apidiff -w FILE   save the module's API
//	apidiff FILE      list incompatible changes since then, and exit with 1 if there are any
//
// Unlike the upstream command, it follows a type that moved or was renamed, and left an alias behind. It also checks the
// types of internal packages that the API exposes by an alias. Those may move, because no other module can import them.
package main

import (
	"bytes"
	"cmp"
	"encoding/json"
	"errors"
	"flag"
	"fmt"
	"go/token"
	"go/types"
	"maps"
	"os"
	"regexp"
	"slices"
	"strings"

	"golang.org/x/exp/apidiff"
	"golang.org/x/tools/go/gcexportdata"
	"golang.org/x/tools/go/packages"
)

func main() {
	write := flag.Bool("w", false, "save the API")
	flag.Parse()
	if err := run(flag.Arg(0), *write); err != nil {
		fmt.Fprintln(os.Stderr, err)
		os.Exit(1)
	}
}

func run(file string, write bool) error {
	fset := token.NewFileSet()
	loaded, err := packages.Load(&packages.Config{Mode: packages.NeedName | packages.NeedTypes, Fset: fset}, "./...")
	if err != nil || packages.PrintErrors(loaded) > 0 {
		return errors.Join(errors.New("loading packages failed"), err)
	}
	current := module{}
	var public []*types.Package
	for _, p := range loaded {
		current[p.PkgPath] = p.Types
		if p.Name != "main" && !isInternal(p.PkgPath) {
			public = append(public, p.Types)
		}
	}
	if write {
		return save(file, fset, public)
	}
	released, err := load(file, fset)
	if err != nil {
		return err
	}
	fmt.Println("compared", len(released), "packages")
	return current.compare(released)
}

// save writes a JSON object that maps import paths to export data.
func save(file string, fset *token.FileSet, all []*types.Package) error {
	exports := map[string][]byte{}
	for _, p := range all {
		var b bytes.Buffer
		if err := gcexportdata.Write(&b, fset, p); err != nil {
			return err
		}
		exports[p.Path()] = b.Bytes()
	}
	data, err := json.Marshal(exports)
	return errors.Join(err, os.WriteFile(file, data, 0o644))
}

func load(file string, fset *token.FileSet) (all []*types.Package, err error) {
	var exports map[string][]byte
	data, err := os.ReadFile(file)
	if err := errors.Join(err, json.Unmarshal(data, &exports)); err != nil {
		return nil, err
	}
	for _, path := range slices.Sorted(maps.Keys(exports)) {
		p, err := gcexportdata.Read(bytes.NewReader(exports[path]), fset, map[string]*types.Package{}, path)
		if err != nil {
			return nil, err
		}
		all = append(all, p)
	}
	return all, nil
}

var (
	identifier = regexp.MustCompile(`([\w./-]+\.)?\b[A-Z]\w*`)
	changed    = regexp.MustCompile(`: changed from (.*) to (.*)$`)
	subject    = regexp.MustCompile(`\w+`)
)

// module maps import paths to the current packages.
type module map[string]*types.Package

func (m module) compare(released []*types.Package) (problems error) {
	for _, old := range released {
		now := m[old.Path()]
		if now == nil {
			problems = errors.Join(problems, fmt.Errorf("%s: package removed", old.Path()))
			continue
		}
		c := comparison{module: m, released: module{}, done: map[*types.Named]bool{}}
		for _, p := range old.Imports() {
			c.released[p.Path()] = p
		}
		c.changes(old, now, "")
		for _, name := range old.Scope().Names() {
			t, was := m.named(old.Path(), name), module{old.Path(): old}.named(old.Path(), name)
			if t != nil && was != nil && token.IsExported(name) && isAlias(now, name) &&
				(!isAlias(old, name) || isInternal(was.Obj().Pkg().Path())) {
				c.types(was, t)
			}
		}
		problems = errors.Join(problems, c.problems)
	}
	return problems
}

func isInternal(path string) bool { return strings.Contains(path+"/", "/internal/") }

// comparison collects the incompatible changes of one released package.
type comparison struct {
	module
	released module // the packages that it refers to, with only the types that it needs
	done     map[*types.Named]bool
	problems error
}

// changes compares a package, or only one of its types.
func (c *comparison) changes(old, now *types.Package, only string) {
	for _, change := range apidiff.Changes(old, now).Changes {
		name := subject.FindString(strings.TrimPrefix(strings.TrimLeft(change.Message, "(*"), old.Path()+"."))
		if change.Compatible || reworded(old, change) || (only != "" && name != only) {
			continue
		}
		match := changed.FindStringSubmatch(change.Message)
		if match == nil || !c.onlyMoved(c.resolve(old.Path(), match[1]), c.resolve(now.Path(), match[2]), old.Path()) {
			c.problems = errors.Join(c.problems, fmt.Errorf("%s: %s", old.Path(), change.Message))
		}
	}
}

// types compares the exported fields and methods of a released type with those of its successor.
func (c *comparison) types(old, now *types.Named) {
	if name := old.Obj().Name(); !c.done[old] {
		c.done[old] = true
		c.changes(old.Obj().Pkg(), definedAs(name, now), name)
	}
}

// onlyMoved reports whether two resolved type expressions differ only in the packages of internal types, and compares
// those types. path is the package that the old expression is relative to.
func (c *comparison) onlyMoved(old, now, path string) bool {
	if identifier.ReplaceAllString(old, "T") != identifier.ReplaceAllString(now, "T") {
		return false
	}
	successors := identifier.FindAllString(now, -1)
	for i, name := range identifier.FindAllString(old, -1) {
		if name == successors[i] {
			continue
		}
		was, t := c.released.lookup(path, name), c.lookup("", successors[i])
		if was == nil || t == nil || !isInternal(was.Obj().Pkg().Path()) || was.Obj().Name() != t.Obj().Name() {
			return false
		}
		c.types(was, t)
	}
	return true
}

// lookup returns the type with a name that is qualified, or relative to a package.
func (m module) lookup(path, name string) *types.Named {
	name = strings.TrimPrefix(name, "...")
	dot := strings.LastIndexByte(name, '.')
	return m.named(cmp.Or(name[:max(dot, 0)], path), name[dot+1:])
}

// reworded reports whether a change is to the value of a constant that holds text for people.
func reworded(p *types.Package, c apidiff.Change) bool {
	name, _, ok := strings.Cut(c.Message, ": value changed")
	return ok && slices.Contains([]string{"swap.Steps", "status.ExitCodes"}, p.Name()+"."+name)
}

func isAlias(p *types.Package, name string) bool {
	t, ok := p.Scope().Lookup(name).(*types.TypeName)
	return ok && t.IsAlias()
}

// named returns the type that a name now stands for, or nil.
func (m module) named(path, name string) *types.Named {
	if m[path] == nil {
		return nil
	}
	obj, ok := m[path].Scope().Lookup(name).(*types.TypeName)
	if !ok {
		return nil
	}
	t, _ := types.Unalias(obj.Type()).(*types.Named)
	return t
}

// resolve replaces each type name in s, which is relative to a package, with the full name of its current definition.
func (m module) resolve(path, s string) string {
	s = strings.ReplaceAll(s, " any]", "]") // a generic alias is printed without its constraint
	return identifier.ReplaceAllStringFunc(s, func(full string) string {
		prefix := ""
		if strings.HasPrefix(full, "...") {
			prefix = "..."
		}
		if t := m.lookup(path, full); t != nil {
			return prefix + t.Obj().Pkg().Path() + "." + t.Obj().Name()
		}
		return full
	})
}

// definedAs returns a package that defines a type like t under its released name, because apidiff compares by name.
func definedAs(name string, t *types.Named) *types.Package {
	if t.Obj().Name() == name {
		return t.Obj().Pkg()
	}
	p := types.NewPackage(t.Obj().Pkg().Path(), t.Obj().Pkg().Name())
	twin := types.NewNamed(types.NewTypeName(token.NoPos, p, name, nil), t.Underlying(), nil)
	for method := range t.Methods() {
		s, receiver := method.Signature(), types.Type(twin)
		if _, ok := s.Recv().Type().(*types.Pointer); ok {
			receiver = types.NewPointer(twin)
		}
		s = types.NewSignatureType(types.NewParam(token.NoPos, p, "", receiver), nil, nil, s.Params(), s.Results(), s.Variadic())
		twin.AddMethod(types.NewFunc(token.NoPos, p, method.Name(), s))
	}
	p.Scope().Insert(twin.Obj())
	return p
}
