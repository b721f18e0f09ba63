package mesh

import (
	"cmp"
	"encoding/json"
	"fmt"
	"io"
	"strings"

	"github.com/spf13/cobra"

	"github.com/chancery-project/chancery/admin/cli"
	"github.com/chancery-project/chancery/api/chanceryv1"
	"github.com/chancery-project/chancery/health/enforcement"
	"github.com/chancery-project/chancery/internal/text"
	"github.com/chancery-project/chancery/mesh/kuma"
	"github.com/chancery-project/chancery/server/adminflags"
)

func externalCommand() *cobra.Command {
	var o adminflags.Options
	return o.AddTo(&cobra.Command{
		Use: "external", Short: "Show which workloads are denied access to each of Kuma's external services",
		Long: "Evaluates the permissions for the pods that have a proxy, and for Dataplanes " +
			"(docs/integrations/kuma.md).",
		Args: cli.NoArgs,
		RunE: func(cmd *cobra.Command, _ []string) error {
			var s kuma.Status
			q := new(chanceryv1.GetExternalServicesRequest)
			resp, err := call(cmd.Context(), &o.Server, chanceryv1.MeshClient.GetExternalServices, q)
			if err == nil {
				err = json.Unmarshal(resp.GetStatus(), &s)
			}
			if err != nil {
				return fmt.Errorf("mesh external: %w", err)
			}
			return cli.Print(cmd.OutOrStdout(), o.Format, s, func(out io.Writer) { printExternal(out, &s) })
		},
	})
}

func printExternal(out io.Writer, s *kuma.Status) {
	denied := "denied"
	if s.Mode == kuma.Report {
		denied = "would lose access"
	}
	for _, one := range s.Services {
		cli.Line(out, "%s (%s at %s): %s allowed; %s", one.Name, one.Host, one.VirtualIP,
			text.Count(one.Allowed, "workload"), cmp.Or(one.By, "no permission matches"))
		if one.Denied > 0 {
			cli.Line(out, "  %s: %s", denied, text.Sample(one.DeniedWorkloads, one.Denied))
		}
		if len(one.ShadowDenied) > 0 {
			cli.Line(out, "  allowed with shadow deny: %s", strings.Join(one.ShadowDenied, ", "))
		}
	}
	for _, why := range s.Warnings {
		cli.Line(out, "warning: %s", why)
	}
	for _, share := range s.Exceptions {
		cli.Line(out, "warning: the permissions are %s", share)
	}
	except := ""
	if gaps := s.Exceptions.Where(enforcement.Verdict.Gap); len(gaps) > 0 {
		except = ", except for " + text.Count(gaps.Total().Workloads, "pod")
	}
	cli.Line(out, "%s; the mode is %s%s", text.Count(len(s.Services), "external service"), s.Mode, except)
}
