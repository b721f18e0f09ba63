package revoke

import (
	"context"
	"fmt"
	"io"
	"slices"
	"strings"

	"github.com/spf13/cobra"

	"github.com/chancery-project/chancery/admin/cli"
	"github.com/chancery-project/chancery/admin/client"
	"github.com/chancery-project/chancery/api/chanceryv1"
	"github.com/chancery-project/chancery/ca/document"
	"github.com/chancery-project/chancery/internal/process"
	"github.com/chancery-project/chancery/server/adminflags"
)

// RestoreCommand returns `chancery restore`.
func RestoreCommand() *cobra.Command {
	var o adminflags.Options
	return o.AddTo(&cobra.Command{
		Use: "restore SPIFFE-ID -c FILE|--admin ADDRESS", Short: "Allow a revoked identity to get certificates again",
		Args: cli.OneArg,
		Long: "Lifts the revocation of a SPIFFE ID, or of its path, so that it can get new certificates. Revoked\n" +
			"certificates stay on the CRLs, and agents still refuse the earlier JWT-SVIDs. The command warns if " +
			"peers\nlack those CRLs. A scoped admin cannot lift a revocation that an admin has made or repeated.\n\n" +
			"To restore a backup of the CA, use `chancery state import`.",
		RunE: func(cmd *cobra.Command, args []string) error {
			if !client.IsID(args[0]) || cli.IsRegular(args[0]) {
				return fmt.Errorf("restore: %q is not a SPIFFE ID; this command lifts the revocation of one. To "+
					"restore a backup, use `chancery state import -c FILE BACKUP --as NAME --confirm TRUST-DOMAIN`",
					args[0])
			}
			id, err := cli.FullID(cmd.Context(), args[0], o.Server.Path)
			if err != nil {
				return fmt.Errorf("restore: %w", err)
			}
			_, err = cli.Call(cmd.Context(), o.Server.Path, client.RevokeTimeout, chanceryv1.NewAdminClient,
				chanceryv1.AdminClient.Restore, &chanceryv1.RestoreRequest{SpiffeId: id})
			if err != nil {
				return fmt.Errorf("restore: %w", err)
			}
			return printRestored(cmd.OutOrStdout(), o.Format, id, crlGaps(cmd.Context(), &o.Server, id),
				restarts(cmd.Context(), &o.Server))
		},
	})
}

// crlGaps waits for the agents, and returns why peers may not have a restored identity's certificates on their CRLs.
func crlGaps(ctx context.Context, server *adminflags.Flags, id string) []string {
	var list *chanceryv1.ListRevocationsResponse
	var delivery client.Delivery
	address, err := server.Path(ctx)
	if err == nil {
		list, delivery, err = client.ListRevocations(ctx, address)
	}
	if err != nil {
		return []string{"the CRLs could not be checked: " + err.Error()}
	}
	return gapsOf(id, list.GetRevocations(), delivery)
}

// gapsOf returns the parts of a delivery that may leave an identity's revoked certificates usable.
func gapsOf(id string, all []*chanceryv1.Revocation, d client.Delivery) []string {
	gaps := slices.Clone(d.MissingLogs)
	if d.Delayed != "" {
		gaps = append(gaps, d.Delayed)
	}
	if slices.ContainsFunc(all, func(r *chanceryv1.Revocation) bool {
		return document.IdentityPath(r.GetPredicate().GetSpiffeId()) == document.IdentityPath(id) &&
			client.MayCoverAny(r, all)
	}) {
		gaps = append(gaps, d.NotEnforcing...)
	}
	return gaps
}

// printRestored prints the result of `chancery restore`. It promises that the certificates stay revoked only if the
// CRLs have no gaps.
func printRestored(out io.Writer, format, id string, gaps, warnings []string) error {
	promise := " Revoked certificates stay revoked."
	if len(gaps) > 0 {
		promise = ""
		warnings = slices.Insert(warnings, 0, fmt.Sprintf("some peers may accept its revoked certificates again until "+
			"those expire, because only CRLs reject them now. If a key was stolen, run `chancery revoke %s` again, "+
			"and restore it after they have expired. These may not apply the CRLs: %s", id, strings.Join(gaps, "; ")))
	}
	if format == "json" {
		return process.WriteJSON(out, struct {
			Restored bool     `json:"restored"`
			SPIFFEID string   `json:"spiffeId"`
			Warnings []string `json:"warnings,omitempty"`
		}{true, id, warnings})
	}
	fmt.Fprintf(out, "%s can get certificates again.%s\n", id, promise)
	for _, w := range warnings {
		fmt.Fprintf(out, "WARNING: %s.\n", process.Printable(w))
	}
	return nil
}
