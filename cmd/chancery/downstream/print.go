package downstream

import (
	"fmt"
	"io"
	"time"

	"github.com/chancery-project/chancery/admin/status"
	"github.com/chancery-project/chancery/cmd/chancery/cli"
	"github.com/chancery-project/chancery/internal/process"
)

// printList prints the table of all clusters, and then what each reports.
func printList(out io.Writer, format string, all []status.Cluster, now time.Time) error {
	if format == "json" {
		return process.WriteJSON(out, map[string]any{"clusters": append([]status.Cluster{}, all...)})
	}
	if len(all) == 0 {
		fmt.Fprintln(out, "No downstream server has an issuer from this CA.")
		return nil
	}
	lines := status.ClusterTable(all, len(all), now)
	for _, c := range all {
		if details := c.Details(); len(details) > 0 {
			lines = append(append(lines, ""), details...)
		}
	}
	for _, line := range lines {
		_ = cli.PrintWrapped(out, line, 4)
	}
	return nil
}
