package main

import (
	"fmt"
	"go/ast"
	"go/format"
	"go/parser"
	"go/token"
	"regexp"
	"slices"
	"strings"
)

// guard is a branch that refuses.
type guard struct {
	name     string         // "FILE FUNCTION: CONDITION", which does not change when lines move
	position token.Position // of its return statement
}

// checks matches the functions whose error is a verdict on their input. Other errors are failures, such as of a disk.
var checks = regexp.MustCompile(`(?i)check|verif|valid|parse|auth|attest|admit|allow|confine|follows|lint`)

// denials matches a new error. A function that ends in one refuses whatever it has not accepted.
var denials = regexp.MustCompile(`^(errors\.New|fmt\.Errorf|status\.Errorf?|deny|denied|refuse|reject|unauthenticated)\(`)

// isFinal reports whether a statement is directly in a function's body.
func isFinal(parents []ast.Node) bool {
	switch parents[len(parents)-2].(type) {
	case *ast.FuncDecl, *ast.FuncLit:
		return true
	}
	return false
}

// findGuards returns the guards in a file's source.
func findGuards(path string, source []byte) (all []guard, err error) {
	fset := token.NewFileSet()
	file, err := parser.ParseFile(fset, path, source, parser.SkipObjectResolution)
	if err != nil {
		return nil, err
	}
	text := func(n ast.Node) string {
		var b strings.Builder
		_ = format.Node(&b, fset, n) // it was parsed, so it can be printed
		return strings.Join(strings.Fields(b.String()), " ")
	}
	seen := map[string]int{}
	ast.PreorderStack(file, nil, func(n ast.Node, parents []ast.Node) bool {
		r, isReturn := n.(*ast.ReturnStmt)
		if !isReturn || len(r.Results) == 0 || text(r.Results[len(r.Results)-1]) == "nil" {
			return true
		}
		function, results := enclosing(parents)
		last := text(results.List[len(results.List)-1].Type)
		condition := conditionOf(parents, text)
		if isFinal(parents) && denials.MatchString(text(r.Results[len(r.Results)-1])) {
			condition = "otherwise"
		}
		refuses := last == "error" || strings.HasSuffix(last, "Denial")
		delegates := len(r.Results) < results.NumFields() // to a call with several results
		if condition == "" || !refuses || delegates {
			return true
		}
		name := fmt.Sprintf("%s %s: %s", path, function, condition)
		if seen[name]++; seen[name] > 1 {
			name += fmt.Sprintf(" (%d)", seen[name])
		}
		all = append(all, guard{name, fset.Position(r.Pos())})
		return true
	})
	return all, nil
}

// enclosing returns the name of the declaration around a statement, and the results of its innermost function.
func enclosing(parents []ast.Node) (name string, results *ast.FieldList) {
	for _, p := range parents {
		switch p := p.(type) {
		case *ast.ValueSpec:
			if name == "" {
				name = p.Names[0].Name
			}
		case *ast.FuncDecl:
			name = p.Name.Name
			results = p.Type.Results
		case *ast.FuncLit:
			results = p.Type.Results
		}
	}
	return name, results
}

// conditionOf returns the condition of the branch that a statement is directly in. It returns "" outside a branch, and
// for a branch that only passes on a failure.
func conditionOf(parents []ast.Node, text func(ast.Node) string) string {
	if clause, ok := parents[len(parents)-1].(*ast.CaseClause); ok {
		var parts []string
		for _, e := range clause.List {
			parts = append(parts, text(e))
		}
		if parts == nil {
			return "default"
		}
		return "case " + strings.Join(parts, ", ")
	}
	branch, ok := parents[len(parents)-2].(*ast.IfStmt)
	if !ok {
		return ""
	}
	condition := text(branch.Cond)
	if branch.Else == parents[len(parents)-1] {
		return "not " + condition
	}
	if condition != "err != nil" && condition != "d != nil" {
		return condition
	}
	callee := calleeBefore(branch, parents[len(parents)-3], text)
	if condition == "err != nil" && !checks.MatchString(callee) {
		return ""
	}
	return callee + " refuses"
}

// calleeBefore returns the last function that is called in an if statement's header, or else in the statement before.
func calleeBefore(branch *ast.IfStmt, block ast.Node, text func(ast.Node) string) (callee string) {
	var siblings []ast.Stmt
	switch b := block.(type) {
	case *ast.BlockStmt:
		siblings = b.List
	case *ast.CaseClause:
		siblings = b.Body
	case *ast.CommClause:
		siblings = b.Body
	}
	before := branch.Init
	if i := slices.Index(siblings, ast.Stmt(branch)); before == nil && i > 0 {
		before = siblings[i-1]
	}
	if before == nil {
		return ""
	}
	ast.Inspect(before, func(n ast.Node) bool {
		call, ok := n.(*ast.CallExpr)
		if ok {
			callee = text(call.Fun)
		}
		return !ok
	})
	return callee
}
