package svid

import (
	"cmp"
	"encoding/hex"
	"fmt"
	"io"
	"strings"
	"time"

	"github.com/spf13/cobra"

	"github.com/chancery-project/chancery/admin/cli"
	"github.com/chancery-project/chancery/admin/client"
	"github.com/chancery-project/chancery/admin/status"
	"github.com/chancery-project/chancery/api/adminv1"
	"github.com/chancery-project/chancery/internal/collect"
	"github.com/chancery-project/chancery/internal/process"
	"github.com/chancery-project/chancery/internal/text"
	"github.com/chancery-project/chancery/server/adminflags"
)

// listed is an entry of `svid list -o json`.
type listed struct {
	NotAfter time.Time `json:"notAfter"`
	SPIFFEID string    `json:"spiffeId"`
	Subject  string    `json:"subject,omitempty"`
	Serial   string    `json:"serial"`
	Via      string    `json:"via"`
	Revoked  bool      `json:"revoked,omitempty"`
	Cluster  string    `json:"cluster,omitempty"`
	Pod      string    `json:"pod,omitempty"`
	Node     string    `json:"node,omitempty"`
	Finished bool      `json:"finished,omitempty"`

	ListIncomplete bool `json:"listIncomplete,omitempty"`
}

func listCommand() *cobra.Command {
	var o adminflags.Options
	return o.AddTo(&cobra.Command{
		Use: "list -c FILE|--admin ADDRESS", Short: "List the valid X.509-SVIDs, the next to expire first",
		Args: cli.NoArgs,
		Long: "Asks every replica for the SVIDs in use, and adds the last one of each other holder from the issuance\n" +
			"logs. Those are marked absent: the agent is not connected, or the workload has gone.\n" +
			"The text omits those of pods that have finished.\n\n" +
			"Exit code 2: the list is incomplete.",
		Example: "  chancery svid list | head",
		RunE: func(cmd *cobra.Command, _ []string) error {
			replicas, err := client.FindReplicas(cmd.Context(), o.Server.Path)
			if err != nil {
				return fmt.Errorf("svid list: %w", err)
			}
			defer replicas.Close()
			svids, missing, err := status.ListSVIDs(cmd.Context(), replicas)
			if err != nil {
				return fmt.Errorf("svid list: %w", err)
			}
			if err := printListed(cmd.OutOrStdout(), o.Format, svids, len(missing) > 0); err != nil || len(missing) == 0 {
				return err
			}
			return cli.Exitf(2, "svid list: INCOMPLETE: %s", strings.Join(missing, "; "))
		},
	})
}

func printListed(out io.Writer, format string, svids []*adminv1.ListedSVID, incomplete bool) error {
	all := make([]listed, len(svids))
	for i, x := range svids {
		all[i] = listed{
			NotAfter: x.NotAfter.AsTime(), SPIFFEID: x.SpiffeId, Subject: x.Subject, Serial: hex.EncodeToString(x.Serial),
			Via: cmp.Or(x.Via, "absent"), Revoked: x.Revoked, Cluster: x.Cluster, Pod: x.Pod, Node: x.Node,
			Finished: x.Finished && x.Via == "", ListIncomplete: incomplete,
		}
	}
	if format == "json" {
		return process.WriteJSON(out, all)
	}
	table := cli.Table{{"EXPIRES", "SPIFFE ID", "HOLDER", "VIA", "SUBJECT", "SERIAL"}}
	shown := collect.Filter(all, func(x listed) bool { return !x.Finished })
	for _, x := range shown {
		if x.Revoked {
			x.Via += ",revoked"
		}
		table.Add(text.Time(x.NotAfter), x.SPIFFEID, cmp.Or(x.Pod, x.Node, "-"), x.Via, cmp.Or(x.Subject, "-"), x.Serial)
	}
	err := table.Print(out)
	if hidden := len(all) - len(shown); hidden > 0 {
		fmt.Fprintf(out, "Not shown: %s of finished pods. -o json lists them.\n", text.Count(hidden, "SVID"))
	}
	return err
}
