package policy

import (
	"context"
	"fmt"
	"slices"

	"github.com/spf13/cobra"

	"github.com/chancery-project/chancery/admin/cli"
	"github.com/chancery-project/chancery/internal/text"
	"github.com/chancery-project/chancery/policy"
	"github.com/chancery-project/chancery/policy/compare"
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
