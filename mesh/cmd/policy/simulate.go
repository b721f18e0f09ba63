package policy

import (
	"bufio"
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"maps"
	"slices"
	"strings"

	"github.com/spf13/cobra"

	"github.com/chancery-project/chancery/admin/cli"
	"github.com/chancery-project/chancery/internal/infile"
	"github.com/chancery-project/chancery/internal/text"
	"github.com/chancery-project/chancery/policy"
	"github.com/chancery-project/chancery/policy/assert"
	"github.com/chancery-project/chancery/policy/replay"
	"github.com/chancery-project/chancery/policy/workloads"
	"github.com/chancery-project/chancery/trust"
)

// simulateFlags holds the flags of simulate.
type simulateFlags struct {
	source SourceFlags
	chosen Chosen
	log    string
	to     string
	port   uint16
	format string
	all    bool
	exit   bool // exit with 1 if any decision changes
}

func simulateCommand() *cobra.Command {
	s := new(simulateFlags)
	cmd := &cobra.Command{
		Use: "simulate --access-log FILE -f FILE...", Short: "Replay Envoy's access logs against policies", Args: cli.NoArgs,
		Long: "Evaluates each request in an access log against the policies, and shows those that were allowed and " +
			"would now be\ndenied, and the reverse. The log is JSON with the fields in " +
			"docs/traffic/policy.md#access-logs, or Envoy's or Istio's\ntext format. A line counts as undetermined " +
			"if the decision depends on something that it lacks, such as the caller.\n\n" +
			"Exits with 1 if the policies or any line of the log cannot be read; with --exit-code, also if a " +
			"decision\nchanges or is undetermined. --allow-incomplete accepts some unparsed or undetermined lines.",
		Example: "  chancery policy simulate --access-log access.log --for foo/httpbin -f policies/ -f workloads.yaml",
		RunE: func(cmd *cobra.Command, _ []string) error {
			r, err := s.run(cmd.Context(), cmd.InOrStdin())
			if err != nil {
				return fmt.Errorf("policy simulate: %w", err)
			}
			if err := cli.Print(cmd.OutOrStdout(), s.format, r, r.print); err != nil {
				return err
			}
			return s.verdict(r)
		},
	}
	s.source.Add(cmd)
	s.chosen.Add(cmd)
	fs := cmd.Flags()
	fs.StringVar(&s.log, "access-log", "", "access log file; - is standard input")
	fs.StringVar(&s.to, "for", "", "NAMESPACE/WORKLOAD that wrote the log, if the lines lack workload and namespace")
	fs.Uint16Var(&s.port, "port", 0, "workload port, if the lines lack upstream_host and downstream_local_address")
	fs.BoolVar(&s.all, "all", false, "also print requests whose decision is unchanged")
	fs.BoolVar(&s.exit, "exit-code", false, "exit with 1 if any request is newly denied or newly allowed")
	AddFormat(cmd, &s.format)
	return cmd
}

// verdict returns the error that sets the exit code, if any.
func (s *simulateFlags) verdict(r *simulation) error {
	changed := r.NewlyDenied + r.NewlyAllowed
	open := r.Untold + r.Unclear // lines whose decision may or may not change
	switch {
	case r.Lines > 0 && r.Unread == r.Lines:
		return cli.Exitf(failed, "policy simulate: --access-log: no line could be parsed")
	case s.exit && changed > 0:
		return cli.Exitf(failed, "policy simulate: the decision differs for %s", text.Count(changed, "request"))
	case s.source.AllowIncomplete: // accepts the two cases below
	case r.Unread > 0:
		return cli.Exitf(failed, "policy simulate: %d of %s could not be parsed; --allow-incomplete accepts that",
			r.Unread, text.Count(r.Lines, "line"))
	case s.exit && open > 0:
		return cli.Exitf(failed, "policy simulate: the decision may differ for %s; --allow-incomplete accepts that",
			text.Count(open, "request"))
	}
	return nil
}

// JSON output. Fields may be added but never changed.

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

// Limits on what is kept from a log.
const (
	maxGroups   = 5000
	maxProblems = 10
)

// replayer holds the state of one run.
type replayer struct {
	*simulateFlags
	input    *Input
	policies *attached
	own      trust.Domain
	peers    []trust.ID
	judges   map[string]*judged                  // by workload name
	shared   map[*policy.Effective]*replay.Judge // workloads with the same policies share an evaluator
	groups   map[string]*replayGroup
	// problems are keyed by parse error.
	problems map[string]*problem
	out      *simulation

	number int            // of the current line, counting blank ones
	kept   map[string]int // groups by result, so that one result cannot crowd out another
	others int            // lines that name another workload than --for
}

// problem is the first line with a parse error, and the number of further ones.
type problem struct{ line, more int }

// judged is a workload with the evaluator of its policies, or the reason why there is none.
type judged struct {
	workload *workloads.Workload
	judge    *replay.Judge
	err      error
}

func (s *simulateFlags) run(ctx context.Context, stdin io.Reader) (*simulation, error) {
	if strings.Contains(s.to, ":") {
		return nil, fmt.Errorf("--for %q should be NAMESPACE/WORKLOAD, such as shop/cart; give the port with --port", s.to)
	}
	if s.log == "" {
		return nil, errors.New("--access-log is required; give a file with Envoy's access log")
	}
	in, err := s.source.loadValid(ctx)
	if err != nil {
		return nil, err
	}
	log := stdin
	if s.log != "-" {
		f, err := infile.Open(s.log)
		if err != nil {
			return nil, fmt.Errorf("--access-log: %w", err)
		}
		defer f.Close()
		log = f
	}
	own, err := in.settings.ownDomain()
	if err != nil {
		return nil, err
	}
	r := &replayer{simulateFlags: s, input: in, own: own, peers: in.workloads.peers(own), judges: map[string]*judged{},
		policies: in.attach(), shared: map[*policy.Effective]*replay.Judge{},
		groups: map[string]*replayGroup{}, problems: map[string]*problem{}, kept: map[string]int{},
		out: &simulation{Notes: in.remarks.notes}}
	if s.to != "" {
		if j := r.judge(s.to); j.err != nil {
			return nil, fmt.Errorf("--for: %w", j.err)
		}
	}
	if err := r.read(ctx, log); err != nil {
		return nil, err
	}
	if r.out.Lines == 0 && !s.source.AllowEmpty {
		return nil, fmt.Errorf(
			"--access-log: %s is empty; expected one request per line. Use --allow-empty to accept an empty log", s.log)
	}
	return r.finish(), nil
}

// read decides each line of a log.
func (r *replayer) read(ctx context.Context, in io.Reader) error {
	scan := bufio.NewScanner(infile.TextReader(in))
	scan.Buffer(make([]byte, 64<<10), replay.MaxLine)
	for scan.Scan() {
		if err := ctx.Err(); err != nil {
			return err
		}
		r.number++
		if len(strings.TrimSpace(scan.Text())) == 0 {
			continue
		}
		r.out.Lines++
		r.line(scan.Bytes())
	}
	if err := scan.Err(); errors.Is(err, bufio.ErrTooLong) {
		return fmt.Errorf("--access-log: line %d is longer than %d bytes; expected one request per line",
			r.number+1, replay.MaxLine)
	} else if err != nil {
		return fmt.Errorf("--access-log: line %d: %w", r.number+1, err)
	}
	return nil
}

// judge returns the evaluator for the named workload.
func (r *replayer) judge(name string) *judged {
	if j := r.judges[name]; j != nil {
		return j
	}
	j := &judged{}
	j.workload, j.err = r.chosen.Find(r.input, name)
	var e *policy.Effective
	if j.err == nil {
		e, j.err = r.policies.effective(j.workload)
	}
	if j.err == nil {
		j.judge = r.shared[e]
		if j.judge == nil {
			j.judge = replay.NewJudge(e, r.own, r.peers)
		}
	}
	if len(r.judges) < maxGroups+len(r.input.workloads.all) { // a log may name any number of workloads
		r.judges[name] = j
		r.shared[e] = j.judge
	}
	return j
}

// line decides one line of the log, counts its result, and adds it to its group.
func (r *replayer) line(text []byte) {
	record, err := replay.Parse(text)
	if err != nil {
		r.unread(err)
		return
	}
	name := record.Workload
	if r.to != "" {
		// --for overrides the line's own workload. Count the lines for which that makes a difference.
		if strings.Contains(name, "/") && r.judge(name).workload != r.judge(r.to).workload && r.chosen.labels == nil {
			r.others++
		}
		name = r.to
	}
	if name == "" {
		r.unread(errors.New("it does not name its workload (workload, namespace); use --for"))
		return
	}
	j := r.judge(name)
	if j.err != nil {
		r.unread(j.err)
		return
	}
	v := j.judge.Decide(record, r.port)
	g := &replayGroup{To: j.workload.String(), From: peerOf(record), Request: "connection", Then: record.Then,
		Decision: v.Decision, Lacks: v.Lacks, Line: r.number}
	if port := cmp.Or(r.port, record.Port); port != 0 {
		g.To += fmt.Sprintf(":%d", port)
	}
	if !record.TCP {
		path, _, _ := strings.Cut(record.Path, "?")
		g.Request = record.Method + " " + path
	}
	g.Result = r.result(record.Then, v)
	r.group(g)
}

// result classifies and counts a line, by what the proxy did then and what the policies decide now.
func (r *replayer) result(then replay.Then, v replay.Verdict) string {
	allowed := v.Decision.Outcome == policy.Allowed
	switch {
	case len(v.Lacks) > 0 || v.Decision.Outcome == policy.NeedsExternal:
		r.out.Untold++
		return "untold"
	case then == replay.Unclear:
		r.out.Unclear++
		return "unclear"
	case then == replay.LetIn && !allowed:
		r.out.NewlyDenied++
		return "newly denied"
	case then == replay.Refused && allowed:
		r.out.NewlyAllowed++
		return "newly allowed"
	}
	r.out.Same++
	return "same"
}

// group counts a line in the group of equivalent ones, or starts a new group with g.
func (r *replayer) group(g *replayGroup) {
	key := fmt.Sprint(g.Result, "\x00", g.To, "\x00", g.From, "\x00", g.Request, "\x00", g.Then, "\x00",
		By(g.Decision), "\x00", g.Lacks)
	if have := r.groups[key]; have != nil {
		have.Count++
		return
	}
	if g.Result == "same" && !r.all {
		return
	}
	if r.kept[g.Result] == maxGroups {
		r.out.Omitted++
		return
	}
	g.Count = 1
	r.kept[g.Result]++
	r.groups[key] = g
}

// unread counts a line that could not be parsed or decided, and keeps the first few distinct errors.
func (r *replayer) unread(err error) {
	r.out.Unread++
	why := err.Error()
	if known := r.problems[why]; known != nil {
		known.more++
	} else if len(r.problems) < maxProblems {
		r.problems[why] = &problem{line: r.number}
	}
}

func peerOf(r *replay.Record) string {
	switch {
	case !r.PeerKnown:
		return "unknown"
	case r.Peer.IsZero():
		return assert.Plaintext
	}
	return r.Peer.String()
}

// ranks orders the results of simulate and of diff, most important first.
var ranks = map[string]int{"newly denied": 0, "newly allowed": 1, "now asked": 2, "untold": 3, "unclear": 4, "same": 5}

// finish sorts the groups and the parse errors into the result.
func (r *replayer) finish() *simulation {
	if r.others > 0 {
		r.out.Notes = append(r.out.Notes, fmt.Sprintf(
			"%s evaluated for %s; omit --for to use the workload that a line names",
			text.Phrase(r.others, "line names another workload, but was", "lines name another workload, but were"),
			r.to))
	}
	unlisted := r.out.Unread
	r.out.Groups = slices.AppendSeq([]*replayGroup{}, maps.Values(r.groups))
	byLine := func(a, b string) int { return r.problems[a].line - r.problems[b].line }
	for _, why := range slices.SortedFunc(maps.Keys(r.problems), byLine) {
		said := fmt.Sprintf("line %d: %s", r.problems[why].line, why)
		if n := r.problems[why].more; n > 0 {
			said += fmt.Sprintf(" (and %s)", text.Count(n, "more line"))
		}
		r.out.Problems = append(r.out.Problems, said)
		unlisted -= 1 + r.problems[why].more
	}
	if unlisted > 0 {
		r.out.Problems = append(r.out.Problems, text.Count(unlisted, "more line")+" with other errors")
	}
	slices.SortFunc(r.out.Groups, func(a, b *replayGroup) int {
		return cmp.Or(ranks[a.Result]-ranks[b.Result], b.Count-a.Count, a.Line-b.Line)
	})
	return r.out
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
	if s.Omitted > 0 {
		p.Line("%s counted but not shown", text.Phrase(s.Omitted, "line is", "lines are"))
	}
}

// headings of the groups.
var headings = map[string]string{"newly denied": "allowed before, denied now",
	"newly allowed": "denied before, allowed now",
	"untold":        "undetermined",
	"unclear":       "the log does not show whether it was allowed", "same": "unchanged"}
