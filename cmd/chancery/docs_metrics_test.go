package main

import (
	"cmp"
	"fmt"
	"go/ast"
	"go/parser"
	"go/token"
	"go/types"
	"io/fs"
	"maps"
	"path/filepath"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"testing"
)

// metricsReference renders the metrics that the production code below root defines.
func metricsReference(t *testing.T, root string) string {
	rows := map[string]string{}
	err := filepath.WalkDir(root, func(path string, d fs.DirEntry, err error) error {
		switch {
		case err != nil:
			return err
		case path != root && d.IsDir() && (d.Name()[0] == '.' || d.Name() == "test" || d.Name() == "testdata"):
			return fs.SkipDir
		case strings.HasSuffix(path, ".go") && !strings.HasSuffix(path, "_test.go"):
			return scanMetrics(path, rows)
		}
		return nil
	})
	if err != nil {
		t.Fatal(err)
	}
	const header = "\n\n| Name | Type | Labels | Description |\n| --- | --- | --- | --- |\n"
	server := "\n## Server" + header
	agent := "\n## Agent" + header
	for _, name := range slices.Sorted(maps.Keys(rows)) {
		if strings.HasPrefix(name, "chancery_agent_") {
			agent += rows[name]
		} else {
			server += rows[name]
		}
	}
	return server + agent
}

// metricScope maps names to the helper functions, literals and arguments that they stand for.
type metricScope map[string]ast.Node

// metricScan finds the metric definitions in one file. It follows calls to helper functions in the same file.
type metricScan struct {
	rows     map[string]string
	wrapped  []string           // labels that prometheus.WrapRegistererWith adds
	resolved map[token.Pos]bool // whether each definition's name and help were found
}

// scanMetrics adds a table row for each metric in a file. A definition that it cannot read is an error.
func scanMetrics(path string, rows map[string]string) error {
	fset := token.NewFileSet()
	file, err := parser.ParseFile(fset, path, nil, parser.SkipObjectResolution)
	if err != nil {
		return err
	}
	s := metricScan{rows: rows, resolved: map[token.Pos]bool{}}
	scope := metricScope{}
	for n := range ast.Preorder(file) {
		switch n := n.(type) {
		case *ast.FuncDecl:
			if n.Recv == nil && n.Body != nil {
				scope[n.Name.Name] = &ast.FuncLit{Type: n.Type, Body: n.Body}
			}
		case *ast.CallExpr:
			if types.ExprString(n.Fun) == "prometheus.WrapRegistererWith" {
				s.wrapped = scope.labels(n.Args[0])
			}
		}
	}
	s.walk(file, scope, true)
	for pos, ok := range s.resolved {
		if !ok {
			return fmt.Errorf("%s: write the metric's name and help as string literals", fset.Position(pos))
		}
	}
	return nil
}

var metricOpts = regexp.MustCompile(`^prometheus\.(Counter|Gauge|Histogram|Summary)Opts$`)

func (s *metricScan) walk(root ast.Node, scope metricScope, followCalls bool) {
	for n := range ast.Preorder(root) {
		switch n := n.(type) {
		case *ast.AssignStmt:
			switch n.Rhs[0].(type) {
			case *ast.FuncLit, *ast.CompositeLit:
				scope[types.ExprString(n.Lhs[0])] = n.Rhs[0]
			}
		case *ast.CompositeLit:
			if f := literalFields(n); n.Type != nil && types.ExprString(n.Type) == "health.Expiries" {
				s.add(n, "gauge", scope.text(f["Name"]), scope.text(f["Help"]), []string{"certificate"})
			}
		case *ast.CallExpr:
			s.definition(n, scope)
			if helper, ok := scope[types.ExprString(n.Fun)].(*ast.FuncLit); ok && followCalls {
				s.walk(helper.Body, scope.bind(helper, n.Args), false)
			}
		}
	}
}

// definition records the metric that a call defines, if any.
func (s *metricScan) definition(call *ast.CallExpr, scope metricScope) {
	if len(call.Args) == 0 {
		return
	}
	first := cmp.Or[ast.Node](scope[types.ExprString(call.Args[0])], call.Args[0]) // options may be in a variable
	if types.ExprString(call.Fun) == "prometheus.NewDesc" {
		if _, field := call.Args[0].(*ast.SelectorExpr); field { // health.Expiries, which is read where it is used
			return
		}
		name := scope.text(call.Args[0])
		kind := "gauge"
		if strings.HasSuffix(name, "_total") { // a Desc has no type
			kind = "counter"
		}
		s.add(call, kind, name, scope.text(call.Args[1]), scope.labels(call.Args[2], call.Args[3]))
	} else if opts, ok := first.(*ast.CompositeLit); ok && opts.Type != nil {
		m := metricOpts.FindStringSubmatch(types.ExprString(opts.Type))
		f := literalFields(opts)
		if m != nil {
			labels := scope.labels(append([]ast.Expr{f["ConstLabels"]}, call.Args[1:]...)...)
			s.add(call, strings.ToLower(m[1]), scope.text(f["Name"]), scope.text(f["Help"]), labels)
		}
	}
}

func (s *metricScan) add(at ast.Node, kind, name, help string, labels []string) {
	ok := name != "" && help != ""
	s.resolved[at.Pos()] = s.resolved[at.Pos()] || ok
	if ok {
		s.rows[name] = fmt.Sprintf("| `%s` | %s | %s | %s |\n", name, kind,
			strings.Join(slices.Concat(s.wrapped, labels), ", "), markdownCell(markdownText(help)))
	}
}

// bind returns the scope inside a call of helper.
func (scope metricScope) bind(helper *ast.FuncLit, args []ast.Expr) metricScope {
	inner := maps.Clone(scope)
	for _, param := range helper.Type.Params.List {
		for _, name := range param.Names {
			if len(args) > 0 {
				inner[name.Name] = scope.resolve(args[0])
				args = args[1:]
			}
		}
	}
	return inner
}

func (scope metricScope) resolve(n ast.Node) ast.Node {
	if id, ok := n.(*ast.Ident); ok {
		return cmp.Or(scope[id.Name], n)
	}
	return n
}

// text evaluates a string literal or a sum of them. It returns "" for anything else.
func (scope metricScope) text(e ast.Expr) string {
	switch e := scope.resolve(e).(type) {
	case *ast.BasicLit:
		s, _ := strconv.Unquote(e.Value)
		return s
	case *ast.BinaryExpr:
		x := scope.text(e.X)
		y := scope.text(e.Y)
		if x != "" && y != "" {
			return x + y
		}
	}
	return ""
}

// labels returns the label names in literals of type []string or prometheus.Labels.
func (scope metricScope) labels(literals ...ast.Expr) (names []string) {
	for _, e := range literals {
		if lit, ok := scope.resolve(e).(*ast.CompositeLit); ok {
			for _, label := range lit.Elts {
				if pair, ok := label.(*ast.KeyValueExpr); ok {
					label = pair.Key
				}
				names = append(names, scope.text(label))
			}
		}
	}
	return names
}

func literalFields(lit *ast.CompositeLit) map[string]ast.Expr {
	fields := map[string]ast.Expr{}
	for _, e := range lit.Elts {
		if pair, ok := e.(*ast.KeyValueExpr); ok {
			fields[types.ExprString(pair.Key)] = pair.Value
		}
	}
	return fields
}
