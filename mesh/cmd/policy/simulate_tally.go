package policy

import (
	"cmp"
	"fmt"
	"maps"
	"slices"

	"github.com/chancery-project/chancery/internal/text"
	"github.com/chancery-project/chancery/policy"
	"github.com/chancery-project/chancery/policy/replay"
)

// Limits on what is kept from a log.
const (
	maxGroups   = 5000
	maxProblems = 10
)

// replayTally counts the lines of a log by their results, and groups the equivalent ones.
type replayTally struct {
	keepSame bool // also group the lines whose decision is unchanged

	out      *simulation
	groups   map[string]*replayGroup
	kept     map[string]int      // groups by result, so that one result cannot crowd out another
	problems map[string]*problem // by parse error
}

func newReplayTally(keepSame bool) *replayTally {
	return &replayTally{keepSame: keepSame, out: new(simulation), groups: map[string]*replayGroup{},
		kept: map[string]int{}, problems: map[string]*problem{}}
}

// problem is the first line with a parse error, and the number of further ones.
type problem struct{ line, more int }

// add counts a line that was decided. g is its group, without the result.
func (t *replayTally) add(g replayGroup) {
	t.out.Lines++
	g.Result = t.result(g.Then, replay.Verdict{Decision: g.Decision, Lacks: g.Lacks})
	t.group(&g)
}

// result classifies and counts a line, by what the proxy did then and what the policies decide now.
func (t *replayTally) result(then replay.Then, v replay.Verdict) string {
	allowed := v.Decision.Outcome == policy.Allowed
	switch {
	case len(v.Lacks) > 0 || v.Decision.Outcome == policy.NeedsExternal:
		t.out.Untold++
		return "untold"
	case then == replay.Unclear:
		t.out.Unclear++
		return "unclear"
	case then == replay.LetIn && !allowed:
		t.out.NewlyDenied++
		return "newly denied"
	case then == replay.Refused && allowed:
		t.out.NewlyAllowed++
		return "newly allowed"
	}
	t.out.Same++
	return "same"
}

// group counts a line in the group of equivalent ones, or starts a new group with g.
func (t *replayTally) group(g *replayGroup) {
	key := fmt.Sprint(g.Result, "\x00", g.To, "\x00", g.From, "\x00", g.Request, "\x00", g.Then, "\x00",
		By(g.Decision), "\x00", g.Lacks)
	if have := t.groups[key]; have != nil {
		have.Count++
		return
	}
	if g.Result == "same" && !t.keepSame {
		return
	}
	if t.kept[g.Result] == maxGroups {
		t.out.Omitted++
		return
	}
	g.Count = 1
	t.kept[g.Result]++
	t.groups[key] = g
}

// unread counts a line that could not be parsed or decided, and keeps the first few distinct errors.
func (t *replayTally) unread(line int, err error) {
	t.out.Lines++
	t.out.Unread++
	why := err.Error()
	if known := t.problems[why]; known != nil {
		known.more++
	} else if len(t.problems) < maxProblems {
		t.problems[why] = &problem{line: line}
	}
}

// ranks orders the results of simulate and of diff, most important first.
var ranks = map[string]int{"newly denied": 0, "newly allowed": 1, "now asked": 2, "untold": 3, "unclear": 4, "same": 5}

// finish sorts the groups and the parse errors into the result.
func (t *replayTally) finish() *simulation {
	unlisted := t.out.Unread
	t.out.Groups = slices.AppendSeq([]*replayGroup{}, maps.Values(t.groups))
	byLine := func(a, b string) int { return t.problems[a].line - t.problems[b].line }
	for _, why := range slices.SortedFunc(maps.Keys(t.problems), byLine) {
		said := fmt.Sprintf("line %d: %s", t.problems[why].line, why)
		if n := t.problems[why].more; n > 0 {
			said += fmt.Sprintf(" (and %s)", text.Count(n, "more line"))
		}
		t.out.Problems = append(t.out.Problems, said)
		unlisted -= 1 + t.problems[why].more
	}
	if unlisted > 0 {
		t.out.Problems = append(t.out.Problems, text.Count(unlisted, "more line")+" with other errors")
	}
	slices.SortFunc(t.out.Groups, func(a, b *replayGroup) int {
		return cmp.Or(ranks[a.Result]-ranks[b.Result], b.Count-a.Count, a.Line-b.Line)
	})
	return t.out
}
