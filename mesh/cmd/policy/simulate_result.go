package policy

import (
	"cmp"
	"io"
	"strings"

	"github.com/chancery-project/chancery/internal/text"
	"github.com/chancery-project/chancery/policy"
	"github.com/chancery-project/chancery/policy/replay"
)

// simulation is the result of `policy simulate`, and its JSON output. Fields may be added but never changed.
type simulation struct {
	Lines int `json:"lines"`
	// Line counts. Untold lines are undetermined, and Unread lines could not be parsed.
	Same         int `json:"same"`
	NewlyDenied  int `json:"newlyDenied"`
	NewlyAllowed int `json:"newlyAllowed"`
	// Unclear lines do not show whether the request was allowed.
	Unclear int            `json:"unclear"`
	Untold  int            `json:"untold"`
	Unread  int            `json:"unread"`
	Groups  []*replayGroup `json:"groups"`
	Omitted int            `json:"omitted,omitempty"` // lines that are in no group, because of maxGroups
	// Skipped counts the lines that are not among Lines, because they have nothing to replay.
	Skipped int `json:"skipped,omitempty"`
	// Problems are the distinct parse errors, each with its first line.
	Problems []string `json:"problems,omitempty"`
	Notes    []string `json:"notes,omitempty"`
}

// replayGroup is a group of equivalent lines.
type replayGroup struct {
	Result   string          `json:"result"` // newly denied, newly allowed, untold, unclear, same
	To       string          `json:"to"`
	From     string          `json:"from"`
	Request  string          `json:"request"`
	Then     replay.Then     `json:"then"`
	Decision policy.Decision `json:"decision"`
	Lacks    []string        `json:"lacks,omitempty"`
	Count    int             `json:"count"`
	Line     int             `json:"line"` // the first
}

func (s *simulation) print(out io.Writer) {
	p := Printer{Out: out}
	last := ""
	for i, g := range s.Groups {
		if i == Shown {
			p.Line("and %d more; see -o json", len(s.Groups)-Shown)
			break
		}
		if g.Result != last {
			last = g.Result
			p.Line("%s:", headings[last])
		}
		why := cmp.Or(By(g.Decision), g.Decision.Why)
		if len(g.Lacks) > 0 {
			why = "the log lacks " + strings.Join(g.Lacks, "; ")
		}
		p.Line("  %d x %s from %s to %s (line %d): %s", g.Count, g.Request, g.From, g.To, g.Line, why)
	}
	for _, problem := range s.Problems {
		p.Line("not parsed: %s", problem)
	}
	p.Notes(s.Notes)
	p.Line("%s: %d newly denied, %d newly allowed, %d unchanged, %d undetermined, %d with no logged "+
		"outcome, %d not parsed", text.Count(s.Lines, "line"), s.NewlyDenied, s.NewlyAllowed,
		s.Same, s.Untold, s.Unclear, s.Unread)
	if s.Skipped > 0 {
		p.Line("%s skipped, such as messages and outbound calls", text.Phrase(s.Skipped, "other line was", "other lines were"))
	}
	if s.Omitted > 0 {
		p.Line("%s counted but not shown", text.Phrase(s.Omitted, "line is", "lines are"))
	}
}

// headings of the groups.
var headings = map[string]string{"newly denied": "allowed before, denied now",
	"newly allowed": "denied before, allowed now",
	"untold":        "undetermined",
	"unclear":       "the log does not show whether it was allowed", "same": "unchanged"}
