package rotate

import (
	"encoding/hex"
	"fmt"
	"strings"

	"github.com/spf13/cobra"

	"github.com/chancery-project/chancery/admin/cli"
	"github.com/chancery-project/chancery/api/chanceryv1"
	"github.com/chancery-project/chancery/internal/process"
	"github.com/chancery-project/chancery/rotate/controller"
	"github.com/chancery-project/chancery/rotate/planner"
	"github.com/chancery-project/chancery/trust"
	"github.com/chancery-project/chancery/trust/pki"
)

func readmitCommand(c *Caller) *cobra.Command {
	q := &chanceryv1.ChangeRotationRequest{Change: "readmit"}
	issuer := ""
	cmd := &cobra.Command{
		Use:   "readmit --because TEXT --confirm -c FILE|--admin ADDRESS ROOT",
		Short: "Allow an external root again after its stolen issuer has expired", Args: cli.OneArg,
		Long: "The theft of an issuer's key also bars its root. Once that issuer has expired, this command lets a " +
			"rotation return to\nthe root. ROOT is its ID or its certificate file. The issuer's key stays tainted.\n" +
			"First make sure that the root's CA has revoked the stolen server's credential, and has signed nothing " +
			"for it.",
		RunE: func(cmd *cobra.Command, args []string) error {
			if err := fillReadmit(q, args[0], issuer); err != nil {
				return fmt.Errorf("rotate readmit: %w", err)
			}
			resp, err := call(cmd.Context(), c, "readmit", chanceryv1.AdminClient.ChangeRotation, q)
			if err != nil {
				return err
			} else if c.format == "json" {
				return process.WriteJSON(cmd.OutOrStdout(), statusOf(resp))
			}
			var l lines
			l.add("Root %s is readmitted, but not trusted yet. The stolen issuer's key stays tainted.", q.Root)
			l.add("A thief who still has a credential for the root's CA returns with it, so revoke those first.")
			l.add("To move to it, run `chancery rotate start --root --new-root FILE%s`.", c.server.Again())
			return l.print(cmd.OutOrStdout())
		},
	}
	cmd.Flags().StringVar(&q.Because, "because", "", "the reason, for the audit log")
	cmd.Flags().BoolVar(&q.Confirmed, "confirm", false, "confirm that "+controller.ReadmitTerms+", and can get none")
	cmd.Flags().StringVar(&issuer, "issuer", "", "the stolen issuer's certificate, if the server asks for it")
	c.Add(cmd, "text or json")
	return cmd
}

// fillReadmit reads the command's files. issuer may be empty.
func fillReadmit(q *chanceryv1.ChangeRotationRequest, root, issuer string) error {
	if id, err := hex.DecodeString(strings.ReplaceAll(root, ":", "")); err == nil {
		q.Root = hex.EncodeToString(id)
	} else if named, err := planner.ParseNewRoot(root); err == nil && named.Certificate != nil {
		q.Root = pki.ID(named.Certificate)
	} else {
		return fmt.Errorf("%.120q is neither a root's ID nor a file with one root certificate", root)
	}
	if issuer == "" {
		return nil
	}
	data, err := pki.ReadFile(issuer)
	if err != nil {
		return fmt.Errorf("--issuer: %w", err)
	}
	chain, err := trust.ParseCertificates(data)
	if err != nil {
		return fmt.Errorf("--issuer: %s: %w", issuer, err)
	}
	q.StolenIssuer = pki.LowestFirst(chain)[0].Raw
	return nil
}
