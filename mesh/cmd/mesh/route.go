package mesh

import (
	"errors"
	"fmt"
	"io"
	"slices"
	"strings"

	"github.com/spf13/cobra"

	"github.com/chancery-project/chancery/admin/cli"
	"github.com/chancery-project/chancery/api/chanceryv1"
	"github.com/chancery-project/chancery/internal/process"
	"github.com/chancery-project/chancery/server/adminflags"
)

// routeJSON is -o json. Fields may be added but never changed.
type routeJSON struct {
	Steps []string  `json:"steps"`
	Hops  []hopJSON `json:"hops"`
}

type hopJSON struct {
	Share      float64  `json:"share"`
	Error      string   `json:"error,omitempty"`
	Workload   string   `json:"workload,omitempty"`
	Cluster    string   `json:"cluster,omitempty"`
	Waypoint   bool     `json:"waypoint,omitempty"`
	Protocol   string   `json:"protocol,omitempty"`
	Address    string   `json:"address,omitempty"`
	Authority  string   `json:"authority,omitempty"`
	Identities []string `json:"identities,omitempty"`
}

func routeCommand() *cobra.Command {
	var o adminflags.Options
	q := new(chanceryv1.ExplainRouteRequest)
	cmd := o.AddTo(&cobra.Command{
		Use: "route --from POD --to DESTINATION", Short: "Explain where ztunnel sends a pod's connections",
		Long: "Applies ztunnel's selection rules to what the server publishes for the pod's cluster. Policies are " +
			"not evaluated. Exits with 1 if any connections would fail.",
		Args: cli.NoArgs,
		RunE: func(cmd *cobra.Command, _ []string) error {
			resp, err := call(cmd.Context(), &o.Server, chanceryv1.MeshClient.ExplainRoute, q)
			if err == nil {
				err = routeOf(resp).write(cmd.OutOrStdout(), o.Format)
			}
			return cli.Prefix("mesh route", err)
		},
	})
	cmd.Flags().StringVar(&q.From, "from", "", "the client, as [CLUSTER/]NAMESPACE/POD")
	cmd.Flags().StringVar(&q.To, "to", "", "the destination, as NAMESPACE/SERVICE[:PORT] or IP:PORT")
	cmd.MarkFlagRequired("from")
	cmd.MarkFlagRequired("to")
	return cmd
}

func routeOf(r *chanceryv1.ExplainRouteResponse) *routeJSON {
	out := &routeJSON{Steps: r.GetSteps()}
	for _, h := range r.GetHops() {
		out.Hops = append(out.Hops, hopJSON{
			h.GetShare(), h.GetError(), h.GetWorkload(), h.GetCluster(), h.GetWaypoint(), h.GetProtocol(),
			h.GetAddress(), h.GetAuthority(), h.GetIdentities(),
		})
	}
	return out
}

// write prints the route, and returns an error if connections would fail.
func (r *routeJSON) write(out io.Writer, format string) error {
	if format != "json" {
		for _, step := range r.Steps {
			fmt.Fprintln(out, process.Printable(step))
		}
		for _, h := range r.Hops {
			fmt.Fprintf(out, "%5.1f%%  %s\n", 100*h.Share, process.Printable(h.String()))
		}
	} else if err := process.WriteJSON(out, r); err != nil {
		return err
	}
	if slices.ContainsFunc(r.Hops, func(h hopJSON) bool { return h.Error != "" }) {
		return errors.New("connections would fail")
	}
	return nil
}

func (h hopJSON) String() string {
	switch {
	case h.Error != "":
		return "fail: " + h.Error
	case h.Workload == "":
		return "passthrough: TCP to " + h.Address
	}
	text := fmt.Sprintf("%s: %s to %s", h.Workload, h.Protocol, h.Address)
	if h.Waypoint {
		text = "waypoint " + text
	}
	if h.Authority != "" {
		text += " for " + h.Authority + ", expecting " + strings.Join(h.Identities, " or ")
	}
	return text
}
