// Command apidiff runs golang.org/x/exp/apidiff on the module in the working directory.
//
//	apidiff -w FILE   save the module's API
//	apidiff FILE      list incompatible changes since then, and exit with 1 if there are any
//
// Unlike the upstream command, it follows a type that moved to another package and left an alias behind.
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
	current := map[string]*types.Package{}
	var public []*types.Package
	for _, p := range loaded {
		current[p.PkgPath] = p.Types
		if p.Name != "main" && !strings.Contains(p.PkgPath+"/", "/internal/") {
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
	return compare(released, current)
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
	qualified = regexp.MustCompile(`[\w./-]+\.\w+`)
	changed   = regexp.MustCompile(`: changed from (.*) to (.*)$`)
	subject   = regexp.MustCompile(`\w+`)
)

func compare(released []*types.Package, current map[string]*types.Package) (problems error) {
	// formerName maps the qualified name of each moved type to its released one.
	formerName, movedTo := map[string]string{}, map[*types.Package][]string{}
	for _, old := range released {
		for _, name := range old.Scope().Names() {
			if target := moved(old, current[old.Path()], name); target != "" {
				formerName[target+"."+name] = old.Path() + "." + name
				movedTo[old] = append(movedTo[old], target)
			}
		}
	}
	for _, old := range released {
		normalize := func(s string) string {
			return qualified.ReplaceAllStringFunc(s, func(name string) string {
				return strings.TrimPrefix(cmp.Or(formerName[name], name), old.Path()+".")
			})
		}
		slices.Sort(movedTo[old])
		for _, path := range append(slices.Compact(movedTo[old]), old.Path()) {
			if current[path] == nil {
				problems = errors.Join(problems, fmt.Errorf("%s: package removed", path))
				continue
			}
			for _, c := range apidiff.Changes(old, current[path]).Changes {
				m := changed.FindStringSubmatch(c.Message)
				onlyMoved := m != nil && normalize(m[1]) == normalize(m[2])
				// In a type's new package, only that type's fields and methods are API.
				private := path != old.Path() && formerName[path+"."+subject.FindString(c.Message)] == ""
				if !c.Compatible && !onlyMoved && !private {
					problems = errors.Join(problems, fmt.Errorf("%s: %s", old.Path(), c.Message))
				}
			}
		}
	}
	return problems
}

// moved returns the package that now defines a type that old defined, or "" if it has not moved.
func moved(old, now *types.Package, name string) string {
	was, ok := old.Scope().Lookup(name).(*types.TypeName)
	if !ok || was.IsAlias() || now == nil || now.Scope().Lookup(name) == nil {
		return ""
	}
	named, ok := types.Unalias(now.Scope().Lookup(name).Type()).(*types.Named)
	if !ok || named.Obj().Pkg() == now || named.Obj().Name() != name {
		return ""
	}
	return named.Obj().Pkg().Path()
}
