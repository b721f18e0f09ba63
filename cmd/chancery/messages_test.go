package main

import (
	"fmt"
	"go/ast"
	"go/parser"
	"go/token"
	"io/fs"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"sync"
	"testing"
)

// This file collects the text that the product shows. remedies_test.go checks it.

// hole stands for a part of a message that is known only at run time.
const hole = "§"

// message is a string expression of the product, or a file that is shipped with it.
type message struct {
	at, text string
	help     bool // it describes a command or a metric, and is not advice
	file     bool
}

var (
	formatVerb     = regexp.MustCompile(`%[-+#0-9.*]*(\[\d+\])?[a-zA-Z]`)
	templateAction = regexp.MustCompile(`(?s)\{\{.*?\}\}`)
	codeElement    = strings.NewReplacer("<code>", "`", "</code>", "`")
)

// textOf evaluates a string expression, with holes for all but literals and the given constants.
func textOf(e ast.Expr, constants map[string]ast.Expr) string {
	switch e := e.(type) {
	case *ast.BasicLit:
		if s, err := strconv.Unquote(e.Value); err == nil && e.Kind == token.STRING {
			return formatVerb.ReplaceAllString(s, hole)
		}
	case *ast.ParenExpr:
		return textOf(e.X, constants)
	case *ast.BinaryExpr:
		if e.Op == token.ADD {
			return textOf(e.X, constants) + textOf(e.Y, constants)
		}
	case *ast.Ident:
		if value := constants[e.Name]; value != nil {
			return textOf(value, constants)
		}
	}
	return hole
}

// goMessages returns the string expressions of one package.
func goMessages(fset *token.FileSet, files []*ast.File) (all []message) {
	constants := map[string]ast.Expr{}
	for _, f := range files {
		for _, d := range f.Decls {
			if g, ok := d.(*ast.GenDecl); ok && g.Tok == token.CONST {
				for _, spec := range g.Specs {
					for i, value := range spec.(*ast.ValueSpec).Values {
						constants[spec.(*ast.ValueSpec).Names[i].Name] = value
					}
				}
			}
		}
	}
	for _, f := range files {
		parts := map[ast.Node]bool{} // of a concatenation that was already taken
		ast.PreorderStack(f, nil, func(n ast.Node, stack []ast.Node) bool {
			switch n := n.(type) {
			case *ast.BinaryExpr:
				if n.Op != token.ADD {
					return true
				}
				parts[n.X] = true
				parts[n.Y] = true
			case *ast.BasicLit:
			default:
				return true
			}
			if text := textOf(n.(ast.Expr), constants); !parts[n] && strings.Contains(text, " ") {
				all = append(all, message{at: fset.Position(n.Pos()).String(), text: text, help: isHelp(stack)})
			}
			return true
		})
	}
	return all
}

// isHelp reports whether an expression is the help text of a command or a metric.
func isHelp(stack []ast.Node) bool {
	for _, n := range slices.Backward(stack) {
		switch n := n.(type) {
		case *ast.FuncLit:
			return false
		case *ast.KeyValueExpr:
			return slices.Contains([]string{"Short", "Long", "Help", "Example"}, fmt.Sprint(n.Key))
		case *ast.ValueSpec:
			return strings.HasSuffix(n.Names[0].Name, "Help") || n.Names[0].Name == "examples"
		}
	}
	return false
}

// readMessages reads the product's Go code, its console, and everything under deploy but the samples.
var readMessages = sync.OnceValues(func() (all []message, err error) {
	const top = "../.."
	notShown := []string{"bin", "dist", "docs", "deploy/samples", "deploy/image", "test/simulation"}
	fset := token.NewFileSet()
	packages := map[string][]*ast.File{}
	err = filepath.WalkDir(top, func(path string, entry fs.DirEntry, err error) error {
		if err != nil || path == top {
			return err
		}
		rel := strings.TrimPrefix(path, top+"/")
		name := entry.Name()
		switch {
		case entry.IsDir() && (name[0] == '.' || strings.HasSuffix(name, "test") || name == "testdata" ||
			slices.Contains(notShown, rel)):
			return fs.SkipDir
		case !entry.Type().IsRegular() || strings.HasSuffix(name, "_test.go") || strings.HasSuffix(name, ".pb.go"):
		case strings.HasSuffix(name, ".go"):
			f, err := parser.ParseFile(fset, path, nil, parser.SkipObjectResolution)
			packages[filepath.Dir(path)] = append(packages[filepath.Dir(path)], f)
			return err
		case (strings.HasPrefix(rel, "deploy/") && !strings.HasSuffix(name, ".md")) || strings.HasSuffix(name, ".html"):
			data, err := os.ReadFile(path)
			all = append(all, message{at: path, text: codeElement.Replace(string(data)), file: true})
			return err
		}
		return nil
	})
	if err != nil {
		return nil, err
	}
	for _, files := range packages {
		all = append(all, goMessages(fset, files)...)
	}
	slices.SortFunc(all, func(a, b message) int { return strings.Compare(a.at, b.at) })
	return all, nil
})

func productMessages(t *testing.T) []message {
	all, err := readMessages()
	if err != nil {
		t.Fatal(err)
	}
	return all
}
