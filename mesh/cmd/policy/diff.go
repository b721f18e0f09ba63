package policy

import (
	"context"
	"fmt"
	"slices"
	"strings"

	"github.com/spf13/cobra"

	"github.com/chancery-project/chancery/admin/cli"
	"github.com/chancery-project/chancery/internal/text"
	"github.com/chancery-project/chancery/policy"
	"github.com/chancery-project/chancery/policy/assert"
	"github.com/chancery-project/chancery/policy/compare"
	"github.com/chancery-project/chancery/policy/explain"
	"github.com/chancery-project/chancery/policy/lint"
	"github.com/chancery-project/chancery/policy/workloads"
)

// This file implements `policy diff`. Each side, OLD and NEW, is loaded as an Input. Throughout, before and after are
// the two arguments, and was and is are their Inputs.

// diffFlags holds the flags of diff.
type diffFlags struct {
	source   SourceFlags
	format   string
	ztunnel  bool
	linkerd  bool
	exitCode bool
	maxSteps int
}

// Values of OLD and NEW that are not files.
const (
	cluster = "@cluster"
	running = "@server"
)

func diffCommand() *cobra.Command {
	d := new(diffFlags)
	cmd := &cobra.Command{
		Use: "diff OLD NEW [-f FILE...]", Short: "Show requests whose decision differs between two policy sets",
		Args: cli.TwoArgs,
		Long: "Evaluates requests from every known peer to every known workload under OLD and under NEW, and prints " +
			"those whose\ndecision differs. OLD and NEW are files or directories, " + cluster +
			" for the cluster of --kubeconfig, or " + running + " for a\n" +
			"running server. Workloads come from both sides and from -f; one that files of both sides define is\n" +
			"compared with its own labels and annotations on each. Workloads that lose or gain access to Kuma's\n" +
			"external services are listed too.\n" +
			"\n" +
			"The requests are generated from the changed rules and the rules that overlap them. Exits with 1 if the\n" +
			"search of a workload reaches --max-steps, or with --exit-code if any decision differs.",
		Example: "  chancery policy diff " + cluster + " policies/ --kubeconfig ~/.kube/config",
		RunE: func(cmd *cobra.Command, args []string) error {
			r, err := d.run(cmd.Context(), args[0], args[1])
			if err != nil {
				return fmt.Errorf("policy diff: %w", err)
			}
			if err := cli.Print(cmd.OutOrStdout(), d.format, r, r.print); err != nil {
				return err
			}
			return d.verdict(r)
		},
	}
	cmd.ValidArgsFunction = completeSide
	d.source.Add(cmd)
	d.source.addKuma(cmd)
	cmd.Flags().BoolVar(&d.ztunnel, "ztunnel", false, "compare ztunnel's decisions on connections")
	cmd.Flags().BoolVar(&d.linkerd, "linkerd", false, "compare the decisions of Linkerd's proxy instead of Envoy's")
	cmd.MarkFlagsMutuallyExclusive("ztunnel", "linkerd")
	cmd.Flags().BoolVar(&d.exitCode, "exit-code", false, "exit with 1 if any decision differs")
	cmd.Flags().IntVar(&d.maxSteps, "max-steps", compare.DefaultMaxSteps,
		"limit of the search per workload; a step costs about as much as one decision")
	AddFormat(cmd, &d.format)
	return cmd
}

// verdict returns the error that sets the exit code.
func (d *diffFlags) verdict(r *diffJSON) error {
	switch {
	case len(r.Incomplete) > 0:
		return cli.Exitf(failed, "policy diff: the comparison is incomplete for %s; raise --max-steps, or compare "+
			"fewer changes at once", text.Count(len(r.Incomplete), "workload"))
	case d.exitCode && r.changed() > 0:
		return cli.Exitf(failed, "policy diff: the decision differs for %s", text.Count(r.changed(), "request"))
	case d.exitCode && r.External != nil && r.External.changed() > 0:
		return cli.Exitf(failed, "policy diff: %s of access to external services",
			text.Count(r.External.changed(), "change"))
	}
	return nil
}

// JSON output. Fields may be added but never changed.

// diffJSON is the result of `policy diff`, and its JSON output. Fields may be added but never changed.
type diffJSON struct {
	Workloads int `json:"workloads"`
	Unchanged int `json:"unchanged"` // workloads whose policies are identical
	Pairs     int `json:"pairs"`     // port and peer pairs
	Tried     int `json:"tried"`
	// The changed requests, and the pairs that they belong to, by new outcome.
	NewlyDenied  countJSON `json:"newlyDenied"`
	NewlyAllowed countJSON `json:"newlyAllowed"`
	NowAsked     countJSON `json:"nowAsked"` // now decided by a CUSTOM provider
	// Changes holds the first 10,000, at most 100 per pair. Omitted counts the rest.
	Changes []changeJSON `json:"changes"`
	Omitted int          `json:"omitted,omitempty"`
	// Incomplete lists workloads whose search reached --max-steps.
	Incomplete []string `json:"incomplete,omitempty"`
	// Unattached lists policies that select no known workload, and so were not compared.
	Unattached []string `json:"unattached,omitempty"`
	Notes      []string `json:"notes,omitempty"`
	// External is set if a side has Kuma's objects.
	External *externalDiff `json:"externalServices,omitempty"`
}

type countJSON struct {
	Requests int `json:"requests"`
	Pairs    int `json:"pairs"`
}

type changeJSON struct {
	Result   string          `json:"result"`            // newly denied, newly allowed, now asked
	To       string          `json:"to"`                // NAMESPACE/NAME:PORT
	Service  string          `json:"service,omitempty"` // of a waypoint
	From     string          `json:"from"`
	Protocol string          `json:"protocol"`
	Request  string          `json:"request"`
	Old      policy.Decision `json:"old"`
	New      policy.Decision `json:"new"`
	// OldLabels and NewLabels are Linkerd's metric labels, where a port policy took part in the decision.
	OldLabels map[string]string `json:"oldLabels,omitempty"`
	NewLabels map[string]string `json:"newLabels,omitempty"`
}

// results names a change by its new outcome.
var results = map[policy.Outcome]string{policy.Denied: "newly denied", policy.Allowed: "newly allowed",
	policy.NeedsExternal: "now asked"}

// run loads both sides, and compares their decisions for the workloads of either.
func (d *diffFlags) run(ctx context.Context, before, after string) (*diffJSON, error) {
	if d.maxSteps < 1 {
		return nil, fmt.Errorf("--max-steps is %d; it must be at least 1", d.maxSteps)
	}
	if before == after {
		return nil, fmt.Errorf("OLD and NEW are both %q: there is nothing to compare", before)
	}
	was, is, err := d.both(ctx, before, after)
	if err != nil {
		return nil, err
	}
	all := workloads.Join(slices.Concat(was.workloads.all, is.workloads.all))
	external, err := diffKuma(was, is, all, before, after)
	if err != nil {
		return nil, err
	}
	if len(all) == 0 && (external == nil || external.Workloads == 0) {
		return nil, is.workloads.explainMissing("", fmt.Errorf(
			"no workloads were loaded; give files with Pods, Deployments or Workloads with -f, or use "+
				"--kubeconfig or a running server"))
	}
	own, err := is.settings.ownDomain()
	if err != nil {
		return nil, err
	}
	o := compare.Options{Own: own, MaxSteps: d.maxSteps, Peers: slices.Concat(was.workloads.peers(own),
		is.workloads.peers(own))}
	if d.ztunnel {
		o.Capability = policy.Ztunnel
	} else if d.linkerd {
		o.Capability = policy.Linkerd
	}
	pairs, unattached, err := pairsOf(was, is, all, areFiles(before, after))
	if err != nil {
		return nil, err
	}
	r, err := compare.Run(ctx, pairs, o)
	if err != nil {
		return nil, err
	}
	out := &diffJSON{Workloads: len(pairs), Unchanged: r.Same, Pairs: r.Pairs, Tried: r.Tried, Changes: []changeJSON{},
		Omitted: r.Omitted, Incomplete: r.Incomplete, Unattached: unattached, External: external,
		NewlyDenied: countJSON(r.Changed[policy.Denied]), NewlyAllowed: countJSON(r.Changed[policy.Allowed]),
		NowAsked: countJSON(r.Changed[policy.NeedsExternal])}
	noted := map[string]bool{}
	for _, n := range slices.Concat(was.remarks.notes, is.remarks.notes) {
		if !noted[n] {
			noted[n] = true
			out.Notes = append(out.Notes, n)
		}
	}
	for i := range r.Changes {
		out.Changes = append(out.Changes, changeOf(&r.Changes[i]))
	}
	return out, nil
}

// areFiles reports whether both sides are files. A running pod differs from its manifest without any edit, so only
// files show an edited workload.
func areFiles(before, after string) bool {
	return !strings.HasPrefix(before, "@") && !strings.HasPrefix(after, "@")
}

func changeOf(c *compare.Change) changeJSON {
	out := changeJSON{Result: results[c.New.Outcome], To: fmt.Sprintf("%s:%d", c.Workload, c.Port),
		Service: c.Service, From: assert.Plaintext, Protocol: string(c.Capability),
		Request: strings.TrimSpace(c.Probe.Connection()),
		Old:     c.Old, New: c.New, OldLabels: explain.Labels(c.Old.Scope), NewLabels: explain.Labels(c.New.Scope)}
	if c.Capability == policy.HTTP {
		out.Request = c.Probe.String()
	}
	switch {
	case !c.Peer.IsZero():
		out.From = c.Peer.String()
	case c.DNS != "":
		out.From = c.DNS
	case c.TLS:
		out.From = "TLS without a certificate"
	}
	return out
}

// both loads both sides, a running server first, so that files are read with its mesh settings.
func (d *diffFlags) both(ctx context.Context, before, after string) (was, is *Input, err error) {
	if after == running {
		is, was, err = d.both(ctx, after, before)
		return was, is, err
	}
	if was, err = d.load(ctx, before); err != nil {
		return nil, nil, err
	}
	if before == running {
		d.source.Base = &was.settings.Mesh
	}
	is, err = d.load(ctx, after)
	return was, is, err
}

// load reads one side's policies, plus the files of -f.
func (d *diffFlags) load(ctx context.Context, name string) (*Input, error) {
	f := d.source
	switch {
	case name == cluster && f.Kubeconfig == "":
		return nil, fmt.Errorf("%s needs --kubeconfig", cluster)
	case name == running && !f.hasServer():
		return nil, fmt.Errorf("%s needs -c or --admin", running)
	case !strings.HasPrefix(name, "@"):
		f.Files = append([]string{name}, f.Files...)
	case name != cluster && name != running:
		return nil, fmt.Errorf("unknown source %s; use %s or %s, or ./%s for a file with that name",
			name, cluster, running, name)
	}
	// A side must not include the policies of another source.
	if name != cluster {
		f.Kubeconfig = ""
	}
	if name != running {
		f.Server.Config = ""
		f.Server.Socket = ""
	}
	in, err := f.loadValid(ctx)
	if err != nil {
		return nil, fmt.Errorf("%s: %w", name, err)
	}
	return in, nil
}

// versionsOf returns each workload as OLD and as NEW have it, in two parallel lists. The versions differ only if edits
// is set and each side has exactly one workload of that name. The new version then also gets the ports that only the
// old one has, so that those are compared too.
func versionsOf(was, is *Input, all []*workloads.Workload, edits bool) (olds, news []*workloads.Workload) {
	var named [2]map[string][]*workloads.Workload
	for side, in := range []*Input{was, is} {
		named[side] = map[string][]*workloads.Workload{}
		for _, one := range in.workloads.all {
			named[side][one.String()] = append(named[side][one.String()], one)
		}
	}
	for i, one := range all {
		old := named[0][one.String()]
		now := named[1][one.String()]
		switch {
		case !edits || len(old) != 1 || len(now) != 1:
			olds = append(olds, one)
			news = append(news, one)
		case i == 0 || all[i-1].String() != one.String(): // once for each name, which all may list twice
			edited := *now[0]
			edited.Ports = slices.Concat(edited.Ports, slices.DeleteFunc(slices.Clone(old[0].Ports),
				func(p workloads.Port) bool { return now[0].Listens(p.Number) }))
			olds = append(olds, old[0])
			news = append(news, &edited)
		}
	}
	return olds, news
}

// pairsOf returns the policy sets to compare, and the policies that select no workload.
func pairsOf(was, is *Input, all []*workloads.Workload, edits bool) ([]compare.Pair, []string, error) {
	olds, news := versionsOf(was, is, all, edits)
	before, old, err := was.attach().effectives(olds)
	if err != nil {
		return nil, nil, err
	}
	after, now, err := is.attach().effectives(news)
	if err != nil {
		return nil, nil, err
	}
	pairs := make([]compare.Pair, len(news))
	for i, w := range news {
		pairs[i] = compare.Pair{Workload: w, Old: before[i], New: after[i]}
	}
	var unattached []string
	for side, statuses := range map[string][]policy.Status{"OLD": old, "NEW": now} {
		for _, s := range statuses {
			if lint.SelectsNothing(s) {
				unattached = append(unattached, fmt.Sprintf("%s in %s (%s)", s.Ref, side, s.Source))
			}
		}
	}
	slices.Sort(unattached)
	return pairs, unattached, nil
}
