package policy

import (
	"bufio"
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"slices"
	"strings"

	"github.com/spf13/cobra"

	"github.com/chancery-project/chancery/admin/cli"
	"github.com/chancery-project/chancery/internal/infile"
	"github.com/chancery-project/chancery/internal/text"
	"github.com/chancery-project/chancery/policy/assert"
	"github.com/chancery-project/chancery/policy/replay"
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
			"if the decision depends on something that it lacks, such as the caller.\nThe output of `kubectl logs` can be given as it is.\n\n" +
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
	r := &replayer{simulateFlags: s, judges: newJudges(in, &s.chosen, own), tally: newReplayTally(s.all)}
	r.certain = newReplayTally(s.all)
	if s.to != "" {
		if j := r.judges.of(s.to); j.err != nil {
			return nil, fmt.Errorf("--for: %w", j.err)
		}
	}
	if err := r.read(ctx, log); err != nil {
		return nil, err
	}
	switch {
	case r.tally.out.Lines > 0 || s.source.AllowEmpty:
	case r.tally.out.Skipped > 0:
		return nil, fmt.Errorf("--access-log: %s has no inbound request or connection; --allow-empty accepts that", s.log)
	default:
		return nil, fmt.Errorf(
			"--access-log: %s is empty; expected one request per line. Use --allow-empty to accept an empty log", s.log)
	}
	out := r.tally.finish()
	out.Notes = in.remarks.notes
	if r.others > 0 {
		out.Notes = append(out.Notes, fmt.Sprintf(
			"%s evaluated for %s; omit --for to use the workload that a line names",
			text.Phrase(r.others, "line names another workload, but was", "lines name another workload, but were"),
			r.to))
	}
	return out, nil
}

// replayer reads a log, and decides its lines.
type replayer struct {
	*simulateFlags
	judges *judges
	// tally has the result. certain leaves out the doubtful lines, and replaces tally as soon as the log turns out to be
	// an injected proxy's: they are then the output of the pod's other containers.
	tally, certain *replayTally

	number int // of the current line, counting blank ones
	others int // lines that name another workload than --for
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
		r.line(replay.ReadLine(scan.Bytes()))
	}
	if err := scan.Err(); errors.Is(err, bufio.ErrTooLong) {
		return fmt.Errorf("--access-log: line %d is longer than %d bytes; expected one request per line",
			r.number+1, replay.MaxLine)
	} else if err != nil {
		return fmt.Errorf("--access-log: line %d: %w", r.number+1, err)
	}
	return nil
}

// line decides one line of the log, and counts its result.
func (r *replayer) line(l replay.Line) {
	if l.Configured {
		r.tally = r.certain
	}
	counts := func(t *replayTally) bool {
		return l.Kind == replay.Entry || (l.Kind == replay.Doubtful && t != r.certain)
	}
	var g replayGroup
	if l.Err == nil && counts(r.tally) {
		g, l.Err = r.decide(l.Record)
	}
	for _, t := range slices.Compact([]*replayTally{r.tally, r.certain}) {
		switch {
		case !counts(t):
			t.out.Skipped++
		case l.Err != nil:
			t.unread(r.number, l.Err)
		default:
			t.add(g)
		}
	}
}

// decide returns the group of one line, without its result.
func (r *replayer) decide(record *replay.Record) (replayGroup, error) {
	name := record.Workload
	if r.to != "" {
		// --for overrides the line's own workload. Count the lines for which that makes a difference.
		other := strings.Contains(name, "/") && r.judges.of(name).workload != r.judges.of(r.to).workload
		if other && r.chosen.labels == nil {
			r.others++
		}
		name = r.to
	}
	if name == "" {
		return replayGroup{}, errors.New("it does not name its workload (workload, namespace); use --for")
	}
	j := r.judges.of(name)
	if j.err != nil {
		return replayGroup{}, j.err
	}
	v := j.judge.Decide(record, r.port)
	g := replayGroup{To: j.workload.String(), From: peerOf(record), Request: "connection", Then: record.Then,
		Decision: v.Decision, Lacks: v.Lacks, Line: r.number}
	if port := cmp.Or(r.port, record.Port); port != 0 {
		g.To += fmt.Sprintf(":%d", port)
	}
	if !record.TCP {
		path, _, _ := strings.Cut(record.Path, "?")
		g.Request = record.Method + " " + path
	}
	return g, nil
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
