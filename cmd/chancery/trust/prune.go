package trust

import (
	"context"
	"fmt"
	"io"
	"strings"

	"github.com/spf13/cobra"

	"github.com/chancery-project/chancery/admin/cabundle"
	"github.com/chancery-project/chancery/admin/cli"
	"github.com/chancery-project/chancery/admin/client"
	"github.com/chancery-project/chancery/admin/portforward"
	"github.com/chancery-project/chancery/api/adminv1"
	"github.com/chancery-project/chancery/internal/collect"
	"github.com/chancery-project/chancery/kube"
	"github.com/chancery-project/chancery/server/adminflags"
)

// pruneJSON is the output of `trust prune-bundles`.
type pruneJSON struct {
	Cluster string            `json:"cluster"`
	DryRun  bool              `json:"dryRun"`
	Roots   []cabundle.Result `json:"roots"`
}

func pruneCommand(o *adminflags.Options) *cobra.Command {
	var dryRun bool
	cmd := o.AddTo(&cobra.Command{
		Use:   "prune-bundles [--dry-run] -c FILE|--admin ADDRESS",
		Short: "Remove stolen and retired roots from a cluster's caBundles", Args: cli.NoArgs,
		Long: "Removes this CA's stolen and retired roots from the caBundles of webhook configurations, CRDs and\n" +
			"APIServices, because cert-manager's cainjector never does. It leaves all other certificates, never\n" +
			"empties a caBundle, and names the Secrets from which cainjector would add a root again.\n\n" +
			"It changes the cluster with your own credentials: those of a kubernetes:// address, or else the current\n" +
			"context of your kubeconfig. At the CA, it needs only the viewer role.\n\n" +
			"Exit codes: 0 no such root is left, 2 one is left or will return, 1 an error.",
		RunE: func(cmd *cobra.Command, _ []string) error {
			out, err := prune(cmd.Context(), &o.Server, dryRun)
			if err == nil {
				err = cli.Print(cmd.OutOrStdout(), o.Format, out, out.print)
			}
			if err != nil {
				return cli.Prefix("trust prune-bundles", err)
			}
			left := collect.Count(out.Roots, func(r cabundle.Result) bool { return r.Kept != "" || r.Certain })
			if left > 0 {
				return cli.Exitf(2, "trust prune-bundles: %d of %d roots stay or return", left, len(out.Roots))
			}
			return nil
		},
	})
	cmd.Flags().BoolVar(&dryRun, "dry-run", false, "print what would be removed, and change nothing")
	return cmd
}

// prune reads the cluster before it asks the CA. A root that is newer than the CA's answer thus never seems retired.
func prune(ctx context.Context, server *adminflags.Flags, dryRun bool) (*pruneJSON, error) {
	address, err := server.Path(ctx)
	if err != nil {
		return nil, err
	}
	var cluster portforward.Address
	if strings.HasPrefix(address, portforward.Scheme) {
		if cluster, err = portforward.Parse(address); err != nil {
			return nil, err
		}
	}
	config, objects, err := kube.UserClient(cluster.Kubeconfig, cluster.Context, timeout)
	if err != nil {
		return nil, err
	}
	snapshot, err := cabundle.Read(ctx, config)
	if err != nil {
		return nil, fmt.Errorf("reading the cluster at %s with your credentials: %w", config.Host, err)
	}
	history, err := client.Call(ctx, address, timeout, adminv1.NewSecretsClient, adminv1.SecretsClient.GetRootHistory,
		new(adminv1.GetRootHistoryRequest))
	if err != nil {
		return nil, err
	}
	pruner := cabundle.Pruner{History: cabundle.History{RootHistory: history}, Client: objects, DryRun: dryRun}
	return &pruneJSON{config.Host, dryRun, append([]cabundle.Result{}, pruner.Prune(ctx, snapshot.Bundles)...)}, nil
}

func (p *pruneJSON) print(out io.Writer) {
	fmt.Fprintf(out, "Cluster %s\n", p.Cluster)
	for _, r := range p.Roots {
		verb := map[bool]string{false: "removed", true: "remove"}[p.DryRun]
		what := fmt.Sprintf("%s root %s in %s", map[bool]string{false: "retired", true: "stolen"}[r.Stolen], r.Root, r.Bundle)
		switch {
		case r.Kept != "":
			verb = "kept"
			what += ": " + r.Kept
		case r.Certain:
			what += ". Secret " + r.Secret + " still has it and brings it back; renew its Certificate, and run this again"
		case r.Secret != "":
			what += ". It returns if ca.crt in the Secret " + r.Secret + " has it"
		}
		cli.Row(out, fmt.Sprintf("%-9s", verb), what)
	}
	if len(p.Roots) == 0 {
		fmt.Fprintln(out, "No caBundle has a stolen or retired root of this CA.")
	} else if p.DryRun {
		fmt.Fprintln(out, "Nothing has been changed.")
	}
}
