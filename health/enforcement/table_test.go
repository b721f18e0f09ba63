package enforcement

import (
	"flag"
	"fmt"
	"go/ast"
	"go/parser"
	"go/token"
	"os"
	"slices"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/chancery-project/chancery/kube/dataplane"
)

var update = flag.Bool("update", false, "rewrite the tables in docs/reference/enforcement.md")

// faults describes the cells of a row that are missing or incomplete.
func faults(r *Restriction) (all []string) {
	if r.Name == "" || r.section == "" || r.reported == "" {
		all = append(all, "it lacks a name, a section or a place where it is reported")
	}
	for _, e := range Enforcers {
		for s := range SidecarCRLs << 1 {
			switch c := r.On(e, s); {
			case !slices.Contains([]Outcome{Enforced, Closes, NotEnforced, Delegated}, c.Outcome):
				all = append(all, fmt.Sprintf("the cell of %s is empty", e))
			case c.Note == "" && (c.Outcome != Enforced || c.ByHand):
				all = append(all, fmt.Sprintf("the cell of %s gives no reason", e))
			case e == dataplane.None && c.Outcome != NotEnforced:
				all = append(all, "it is enforced without an enforcer")
			}
		}
	}
	return slices.Compact(all)
}

func TestNoCellIsEmpty(t *testing.T) {
	for _, r := range Table {
		for _, fault := range faults(r) {
			t.Errorf("%s: %s", r.Name, fault)
		}
	}
	for _, e := range Enforcers {
		if reason, ok := restarts[e]; !ok || (reason == "") != e.HasAgent() || slices.Contains([]string{
			names[e][0], names[e][1], names[e][2],
		}, "") {
			t.Errorf("%s lacks its names, or what replaces its revoked certificate", e)
		}
	}
	holed := istioPolicy("new", enforced(""))
	delete(holed.cells, dataplane.Linkerd)
	if got := faults(holed); !slices.Equal(got, []string{"the cell of linkerd is empty"}) {
		t.Errorf("a row without a cell has the faults %q", got)
	}
}

// A row or a column that is declared but not listed would escape the other tests and the manual.
func TestEveryRowAndColumnIsListed(t *testing.T) {
	exported := func(file string, keep func(*ast.ValueSpec) bool) (n int) {
		f, err := parser.ParseFile(token.NewFileSet(), file, nil, 0)
		if err != nil {
			t.Fatal(err)
		}
		ast.Inspect(f, func(node ast.Node) bool {
			if v, ok := node.(*ast.ValueSpec); ok && v.Names[0].IsExported() && keep(v) {
				n++
			}
			return true
		})
		return n
	}
	rows := exported("table.go", func(v *ast.ValueSpec) bool { return v.Names[0].Name != "Table" })
	columns := exported("../../kube/dataplane/enforcer.go", func(v *ast.ValueSpec) bool { return fmt.Sprint(v.Type) == "Enforcer" })
	if rows != len(Table) || columns != len(Enforcers) {
		t.Errorf("%d rows and %d columns are declared, but %d and %d are listed", rows, columns, len(Table),
			len(Enforcers))
	}
}

func TestCellsFollowTheSetup(t *testing.T) {
	for _, x := range []struct {
		row  *Restriction
		e    dataplane.Enforcer
		s    Setup
		seen bool
		want Outcome
	}{
		{Strict, dataplane.Ztunnel, ServesZtunnel, true, Enforced},
		{Strict, dataplane.Ztunnel, ServesZtunnel, false, Unconfirmed},
		{Strict, dataplane.Ztunnel, InCluster, false, Delegated},
		{Strict, dataplane.Ztunnel, 0, false, NotEnforced},
		{HTTPDeny, dataplane.Ztunnel, ServesZtunnel, true, Closes},
		{HTTPDeny, dataplane.Ztunnel, ServesZtunnel | InCluster, true, Closes},
		{HTTPDeny, dataplane.Ztunnel, InCluster, true, Delegated},
		{DryRun, dataplane.Injected, 0, true, Logged},
		{DryRun, dataplane.Ztunnel, ServesZtunnel, true, Unconfirmed},
		{Passthrough, dataplane.OwnEnvoy, 0, true, Unconfirmed},
		{Revocation, dataplane.Istio, ZtunnelCRLs, true, NotEnforced},
		{Revocation, dataplane.Istio, SidecarCRLs, true, Enforced},
	} {
		if got := x.row.Judge(x.e, x.s, x.seen); got.Outcome != x.want {
			t.Errorf("%s on %s with %b: %v; want %s", x.row.Name, x.e, x.s, got, x.want)
		}
	}
}

func TestSharesNameTheFirstWorkloads(t *testing.T) {
	var all Shares
	for _, name := range []string{"d", "b", "e", "a", "c"} {
		all.Add(Strict.Judge(dataplane.Injected, 0, true), dataplane.One("x"+name))
		all.Add(Strict.Judge(dataplane.None, 0, false), dataplane.One(name))
	}
	const want = "not enforced for 5 pods without a proxy (a, b, c, ...): traffic reaches the application unchecked; " +
		"enforced for 5 pods with an injected Envoy"
	if all.String() != want {
		t.Errorf("got %s", all)
	}
}

func TestOnlySlowSurveysAreReused(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var m Memo[int]
		n := 0
		get := func(takes time.Duration) int { return m.Get(func() int { time.Sleep(takes); n++; return n }) }
		got := []int{get(time.Millisecond), get(100 * time.Millisecond), get(0)}
		time.Sleep(5 * time.Second)
		if got = append(got, get(0)); !slices.Equal(got, []int{1, 2, 2, 3}) {
			t.Errorf("the surveys were %v", got)
		}
	})
}

func TestASurveyIsKeptWhileItsInputsAreEqual(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var m Memo[int]
		n := 0
		get := func(version int) int { return m.Of([]any{version}, func() int { n++; return n }) }
		first := get(7)
		time.Sleep(time.Hour)
		if got := []int{first, get(7), get(8)}; !slices.Equal(got, []int{1, 1, 2}) {
			t.Errorf("the surveys were %v", got)
		}
	})
}

// sentence capitalizes a note, unless it starts with a name that is written in lower case.
func sentence(note string) string {
	if strings.HasPrefix(note, "ztunnel") || strings.HasPrefix(note, "istiod") {
		return note + "."
	}
	return strings.ToUpper(note[:1]) + note[1:] + "."
}

// describeOutcome returns a cell's outcome and its note, whatever its condition.
func describeOutcome(c Cell) string {
	if c.Note == "" {
		return "**" + outcomes[c.Outcome] + ".**"
	}
	return "**" + outcomes[c.Outcome] + ".** " + sentence(c.Note)
}

// describe returns a cell's note in the manual. A cell with conditions gets a list with one item for each case.
func describe(c Cell) string {
	if c.otherwise == nil {
		text := describeOutcome(c)
		return "**" + strings.ToUpper(text[2:3]) + text[3:]
	}
	text := "This depends on the setup:"
	start := "If "
	for ; c.otherwise != nil; c, start = *c.otherwise, "Otherwise, if " {
		var needs []string
		for s := Setup(1); s <= SidecarCRLs; s <<= 1 {
			if c.condition&s != 0 {
				needs = append(needs, conditions[s])
			}
		}
		text += "\n    - " + start + strings.Join(needs, ", and ") + ": " + describeOutcome(c)
	}
	return text + "\n    - Otherwise: " + describeOutcome(c)
}

// tried lists, for the proxies of other projects, the rows that have been run against the real program. The manual
// marks their other cells.
var tried = map[dataplane.Enforcer][]*Restriction{
	dataplane.Istio: {Revocation},
	dataplane.Ztunnel: {
		Strict, Authorization, HTTPAllow, HTTPDeny, Custom, Tokens, LinkerdPorts, LinkerdRoutes, DryRun, Audit,
		OpenConnections, Passthrough, ExternalPermissions, DestinationTLS, MTLSToEnvoy, MTLSToZtunnel, Revocation,
		RevokedConnections,
	},
	dataplane.Linkerd: {LinkerdPorts, LinkerdRoutes, MTLSToLinkerd},
}

// manual returns the generated part of the page. Cells with the same text share a note.
func manual() string {
	var b strings.Builder
	row := func(cells ...string) { b.WriteString("| " + strings.Join(cells, " | ") + " |\n") }
	head := func(cells ...string) {
		row(cells...)
		row(slices.Repeat([]string{"---"}, len(cells))...)
	}
	for _, section := range []string{inbound, outbound, revocation} {
		fmt.Fprintf(&b, "\n## %s\n\n", section)
		headings := []string{"Restriction"}
		notes := []string(nil)
		for _, e := range Enforcers {
			headings = append(headings, names[e][0])
		}
		head(headings...)
		for _, r := range Table {
			if r.section != section {
				continue
			}
			line := []string{r.Name}
			for _, e := range Enforcers {
				c := r.cell(e)
				word := map[Outcome]string{
					Enforced: "yes", Closes: "**closes**", NotEnforced: "**no**", Delegated: "delegated",
				}[c.Outcome]
				if note := describe(c); c != enforced("") {
					if !slices.Contains(notes, note) {
						notes = append(notes, note)
					}
					word += fmt.Sprintf(" (%d)", slices.Index(notes, note)+1)
				}
				if rows, foreign := tried[e]; foreign && !slices.Contains(rows, r) {
					word += "\\*"
				}
				line = append(line, word)
			}
			row(line...)
		}
		b.WriteString("\n")
		for i, note := range notes {
			fmt.Fprintf(&b, "%d. %s\n", i+1, note)
		}
	}
	b.WriteString("\n## What to restart after a revocation\n\n")
	head("Holder of the revoked certificate", "Restart", "Why")
	for _, e := range Enforcers {
		switch {
		case e.HasAgent():
			row(names[e][0], "Nothing", "Its agent requests a new certificate within 5 s")
		case e == dataplane.Ztunnel || e == dataplane.Waypoint:
			row(names[e][0], "The ztunnel pod of that node", strings.TrimSuffix(sentence(RestartReason(e)), "."))
		default:
			row(names[e][0], "The pod", strings.TrimSuffix(sentence(RestartReason(e)), "."))
		}
	}
	b.WriteString("\n## Where each restriction is reported\n\n")
	head("Restriction", "Reported by")
	for _, r := range Table {
		row(r.Name, strings.TrimSuffix(sentence(r.reported), "."))
	}
	return b.String() + "\n"
}

func TestManualHasTheTable(t *testing.T) {
	const (
		page  = "../../docs/reference/enforcement.md"
		begin = "<!-- generated from health/enforcement/table.go: go test ./health/enforcement -update -->\n"
		end   = "<!-- end of the generated part -->\n"
	)
	data, err := os.ReadFile(page)
	if err != nil {
		t.Fatal(err)
	}
	before, rest, _ := strings.Cut(string(data), begin)
	got, after, found := strings.Cut(rest, end)
	switch {
	case !found:
		t.Fatalf("%s lacks the markers of its generated part", page)
	case *update:
		if err := os.WriteFile(page, []byte(before+begin+manual()+end+after), 0o644); err != nil {
			t.Fatal(err)
		}
	case got != manual():
		t.Errorf("%s is out of date; run go test ./health/enforcement -update", page)
	}
}

// conditions has the words that follow "If" in the manual.
var conditions = map[Setup]string{
	ServesZtunnel: "the server's config has `mesh.ztunnel`",
	ServesLinkerd: "the server's config has `linkerd.listen` and `policy`",
	InCluster:     "the object is in the pod's cluster",
	ZtunnelCRLs:   "the server [publishes CRLs for ztunnel](../move-in/istio.md#revocation)",
	SidecarCRLs:   "[sidecars get CRLs](../move-in/istio.md#crls-for-sidecars), which they do not by default",
}
