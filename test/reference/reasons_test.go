package reference

import (
	"fmt"
	"go/ast"
	"go/parser"
	"go/token"
	"maps"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"testing"

	"go.yaml.in/yaml/v3"
)

const reasonsSource = "testdata/reasons.yaml"

// catalog is the content of reasonsSource.
type catalog struct {
	Introduction string
	Sections     []struct {
		Title, Introduction string
		Codes               []struct{ Code, Cause, Remedy string }
	}
	Other map[string]string // strings that the search finds but that are not reason codes, with what they are
}

func TestEveryReasonCodeIsExplained(t *testing.T) {
	var c catalog
	decoder := yaml.NewDecoder(strings.NewReader(read(t, reasonsSource)))
	decoder.KnownFields(true)
	if err := decoder.Decode(&c); err != nil {
		t.Fatal(err)
	}
	listed := maps.Clone(c.Other)
	var page strings.Builder
	page.WriteString("# Reason codes\n\n" + c.Introduction)
	for _, s := range c.Sections {
		fmt.Fprintf(&page, "\n## %s\n\n%s\n| Code | Cause | What to do |\n| --- | --- | --- |\n", s.Title, s.Introduction)
		for _, e := range s.Codes {
			if e.Cause == "" || e.Remedy == "" {
				t.Errorf("%s: %s needs a cause and a remedy", reasonsSource, e.Code)
			}
			listed[e.Code] = e.Cause
			fmt.Fprintf(&page, "| `%s` | %s | %s |\n", e.Code, e.Cause, e.Remedy)
		}
	}

	used := map[string]token.Pos{}
	literals := map[string]bool{}
	for _, files := range product(t) {
		for _, file := range files {
			maps.Copy(used, reasonCodes(file))
			for n := range ast.Preorder(file) {
				if literal, ok := n.(*ast.BasicLit); ok {
					literals[literal.Value] = true
				}
			}
		}
	}
	for code, at := range used {
		if listed[code] == "" {
			t.Errorf("%s: explain the reason code %s in test/reference/%s", positions.Position(at), code, reasonsSource)
		}
	}
	for code := range listed {
		if !literals[strconv.Quote(code)] {
			t.Errorf("%s lists %s, which the source does not have", reasonsSource, code)
		}
	}
	checkPage(t, "docs/reference/reason-codes.md", reasonsSource, page.String())
}

var (
	holdsReason = regexp.MustCompile(`^([Rr]eason|refusal[A-Z]|Withdrawn$)`)
	isReason    = regexp.MustCompile(`^[Rr]eason$`)
	takesReason = regexp.MustCompile(`^(refuse|reject|rejected|deny|denied|unauthenticated|Permanent)$`)
	oneWord     = regexp.MustCompile(`^[A-Za-z]\w+$`)
)

// reasonCodes finds the one-word strings that a file stores under a name such as Reason, or passes to a function such
// as refuse before the message.
func reasonCodes(file *ast.File) map[string]token.Pos {
	found := map[string]token.Pos{}
	add := func(pattern *regexp.Regexp, name, value ast.Expr) {
		if selector, ok := name.(*ast.SelectorExpr); ok {
			name = selector.Sel
		}
		id, isName := name.(*ast.Ident)
		literal, isLiteral := value.(*ast.BasicLit)
		if !isName || !isLiteral || !pattern.MatchString(id.Name) {
			return
		}
		if code, _ := strconv.Unquote(literal.Value); oneWord.MatchString(code) {
			found[code] = literal.Pos()
		}
	}
	ast.Inspect(file, func(n ast.Node) bool {
		switch n := n.(type) {
		case *ast.ValueSpec:
			for i, value := range n.Values {
				add(holdsReason, n.Names[i], value)
			}
		case *ast.AssignStmt:
			for i, value := range n.Rhs {
				add(holdsReason, n.Lhs[i], value)
			}
		case *ast.KeyValueExpr:
			add(isReason, n.Key, n.Value)
		case *ast.CallExpr:
			for i := range min(2, len(n.Args)-1) { // a gRPC code may come first
				add(takesReason, n.Fun, n.Args[i])
			}
		}
		return true
	})
	return found
}

func TestReasonCodesAreFoundInEveryForm(t *testing.T) {
	file, err := parser.ParseFile(token.NewFileSet(), "p.go", `package p
		const ReasonA, other = "A_A", "other"
		func f() {
			r.Status, r.Reason = "False", "Bb"
			_ = Refused{Reason: "c_c", Detail: "detail"}
			_ = Refused{Reason: "a sentence"}
			deny(codes.Internal, "D_D", "message")
			refuse("e_e", "message")
		}`, 0)
	if err != nil {
		t.Fatal(err)
	}
	got := slices.Sorted(maps.Keys(reasonCodes(file)))
	if want := []string{"A_A", "Bb", "D_D", "c_c", "e_e"}; !slices.Equal(got, want) {
		t.Errorf("found %q, want %q", got, want)
	}
}
