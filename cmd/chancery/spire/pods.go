package spire

import (
	"io"
	"strings"

	"github.com/spf13/cobra"

	"github.com/chancery-project/chancery/admin/cli"
	"github.com/chancery-project/chancery/api/adminv1"
)

func podsCommand(o *options) *cobra.Command {
	q := new(adminv1.ComparePodsRequest)
	cmd := &cobra.Command{
		Use: "pods", Short: "List the pods whose IDs, names, lifetimes or bundles would change", Args: cli.NoArgs,
		Long: "Compares what each pod gets from this CA with what SPIRE derives from the same ClusterSPIFFEID " +
			"objects.\nIt does not see entries from other sources.\n" +
			"Exit code: 0 no pod changes, 2 some do, 1 an error.",
		RunE: func(cmd *cobra.Command, _ []string) error {
			resp, err := cli.Call(cmd.Context(), o.Server.Path, callTimeout, adminv1.NewSPIREClient,
				adminv1.SPIREClient.ComparePods, q)
			if err != nil {
				return err
			}
			if err := printPods(cmd.OutOrStdout(), o.Format, resp); err != nil || resp.GetChanged() == 0 {
				return err
			}
			return cli.Exitf(2, "some pods would change")
		},
	}
	cmd.Flags().StringVar(&q.Namespace, "pod-namespace", "", "compare only the pods of this namespace")
	return cmd
}

// podNotes are the differences that apply to every pod, or that the objects do not show.
var podNotes = []string{
	"Subjects lack O=SPIRE,C=US. Without DNS names, the common name follows the server's defaultCommonName.",
	"Without ttl or jwtTtl, the server's default lifetimes apply. Its jwt.audiences and jwt.issuer always do.",
	"The SDS name `default` is the service account's plain SVID. Request an object's SVID by its SPIFFE ID.",
	"The SDS name `ROOTCA` has no federated bundles, unless the agent's config sets federateROOTCA.",
	"ClusterStaticEntry and ClusterFederatedTrustDomain objects are not read; use registrations and `federation`.",
}

type podsJSON struct {
	Compared        uint32    `json:"compared"`
	Changed         uint32    `json:"changed"`
	Pods            []podJSON `json:"pods"`
	SkippedClusters []string  `json:"skippedClusters,omitempty"`
	Notes           []string  `json:"notes"`
}

type podJSON struct {
	Cluster   string   `json:"cluster"`
	Namespace string   `json:"namespace"`
	Name      string   `json:"name"`
	Changes   []string `json:"changes"`
}

func printPods(w io.Writer, format string, resp *adminv1.ComparePodsResponse) error {
	all := podsJSON{resp.GetCompared(), resp.GetChanged(), []podJSON{}, resp.GetSkippedClusters(), podNotes}
	var l lines
	for _, p := range resp.GetPods() {
		all.Pods = append(all.Pods, podJSON{p.GetCluster(), p.GetNamespace(), p.GetName(), p.GetChanges()})
		l.add("%s/%s in cluster %s", p.GetNamespace(), p.GetName(), p.GetCluster())
		for _, change := range p.GetChanges() {
			l.add("  %s", change)
		}
	}
	l.add("%d of %d pods would change.", all.Changed, all.Compared)
	if len(all.Pods) < int(all.Changed) {
		l.add("Only the first %d are listed; use --pod-namespace for the others.", len(all.Pods))
	}
	if len(all.SkippedClusters) > 0 {
		l.add("Not compared, because they have no clusterSPIFFEIDs: %s.", strings.Join(all.SkippedClusters, ", "))
	}
	return cli.Printf(w, format, all, "%sFor all pods:\n  %s\n", &l, strings.Join(all.Notes, "\n  "))
}
