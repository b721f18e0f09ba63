package main

import (
	"go/ast"
	"go/parser"
	"go/token"
	"go/types"
	"maps"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"testing"

	"github.com/chancery-project/chancery/health"
)

// exitCodes maps a command or a package to its exit codes other than 0 and 1, in order.
type exitCodes map[string][]string

func (c exitCodes) add(name string, codes ...string) {
	for _, code := range codes {
		if code != "0" && code != "1" {
			c[name] = slices.Compact(slices.Sorted(slices.Values(append(c[name], code))))
		}
	}
}

// documentedExitCodes reads the table in docs/operate/operations.md, by command.
func documentedExitCodes(t *testing.T) exitCodes {
	t.Helper()
	page, err := os.ReadFile("../../docs/operate/operations.md")
	if err != nil {
		t.Fatal(err)
	}
	_, section, _ := strings.Cut(string(page), "\n## Exit codes\n")
	section, _, _ = strings.Cut(section, "\n## ")
	codes := exitCodes{}
	command := regexp.MustCompile("`([a-z -]+?)(?: -w)?`")
	for _, row := range regexp.MustCompile(`(?m)^\| (\d+) \| ([^|]*) \|`).FindAllStringSubmatch(section, -1) {
		for _, name := range command.FindAllStringSubmatch(row[2], -1) {
			codes.add(name[1], row[1])
		}
	}
	return codes
}

// exitCodesInSource returns every value that is given to the Code of a cli.ExitError, by package directory. One that
// is not a constant is returned as its expression.
func exitCodesInSource(t *testing.T) exitCodes {
	t.Helper()
	files, _ := filepath.Glob("*/*.go")
	nested, _ := filepath.Glob("*/*/*.go")
	const meshCommands = "../../mesh/cmd/"
	ofMesh, _ := filepath.Glob(meshCommands + "*/*.go")
	expressions := exitCodes{}
	constants := map[string]string{}
	for _, file := range slices.Concat(files, nested, ofMesh) {
		source, err := os.ReadFile(file)
		if err != nil {
			t.Fatal(err)
		}
		f, err := parser.ParseFile(token.NewFileSet(), file, source, parser.SkipObjectResolution)
		if err != nil {
			t.Fatal(err)
		}
		dir := strings.TrimPrefix(filepath.Dir(file), meshCommands)
		exits := strings.Contains(string(source), "cli.ExitError{")
		ast.Inspect(f, func(n ast.Node) bool {
			switch n := n.(type) {
			case *ast.ValueSpec:
				for i, value := range n.Values {
					constants[dir+"."+n.Names[i].Name] = types.ExprString(value)
				}
			case *ast.CallExpr:
				if types.ExprString(n.Fun) == "cli.Exitf" {
					expressions.add(dir, types.ExprString(n.Args[0]))
				}
			case *ast.KeyValueExpr:
				if exits && types.ExprString(n.Key) == "Code" {
					expressions.add(dir, types.ExprString(n.Value))
				}
			case *ast.AssignStmt:
				if exits && strings.HasSuffix(types.ExprString(n.Lhs[0]), ".Code") {
					expressions.add(dir, types.ExprString(n.Rhs[0]))
				}
			}
			return !strings.HasSuffix(file, "_test.go")
		})
	}
	codes := exitCodes{}
	for dir, all := range expressions {
		for _, e := range all {
			if value, ok := constants[dir+"."+e]; ok {
				codes.add(dir, value)
			} else if strings.HasSuffix(e, "Severity.ExitCode()") {
				codes.add(dir, strconv.Itoa(health.Warning.ExitCode()), strconv.Itoa(health.Critical.ExitCode()))
			} else {
				codes.add(dir, e)
			}
		}
	}
	return codes
}

func TestExitCodesAreDocumented(t *testing.T) {
	documented := documentedExitCodes(t)
	inHelp := exitCodes{}
	number := regexp.MustCompile(`\b(\d|77)\b`)
	for name, cmd := range leafCommands() {
		_, text, _ := strings.Cut(strings.ToLower(strings.ReplaceAll(cmd.Long, "\n", " ")), "exit code")
		inHelp.add(name, number.FindAllString(text, -1)...)
	}
	if !maps.EqualFunc(documented, inHelp, slices.Equal) {
		t.Errorf("docs/operate/operations.md and the help differ:\ndocs %v\nhelp %v", documented, inHelp)
	}

	borrowed := map[string]string{
		"doctor": "status", "trust migrate status": "rotate", "bootstrap prepare": "server", "bootstrap guard": "server",
	}
	byPackage := exitCodes{}
	for name, codes := range documented {
		dir, ok := borrowed[name]
		if !ok {
			dir, _, _ = strings.Cut(name, " ")
		}
		byPackage.add(dir, codes...)
	}
	if inSource := exitCodesInSource(t); len(inSource) == 0 || !maps.EqualFunc(byPackage, inSource, slices.Equal) {
		t.Errorf("docs/operate/operations.md and the code differ:\ndocs %v\ncode %v", byPackage, inSource)
	}
}
