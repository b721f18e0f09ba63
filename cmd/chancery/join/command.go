// Package join implements `chancery join`.
package join

import (
	"fmt"
	"time"

	"github.com/spf13/cobra"

	"github.com/chancery-project/chancery/admin/cli"
	"github.com/chancery-project/chancery/internal/process"
	"github.com/chancery-project/chancery/internal/text"
	"github.com/chancery-project/chancery/machine/join"
)

// Command returns `chancery join`.
func Command() *cobra.Command {
	var flags Flags
	var dir, format string
	var force bool
	var timeout time.Duration
	cmd := &cobra.Command{
		Use: "join TOKEN|-|--method NAME", Short: "Enroll this machine",
		Long: "Enrolls this machine and writes the state directory that `chancery agent` uses. The credential is " +
			"a join token\n(an argument, - for standard input, --token-file or $" + TokenEnv + "), or else an OIDC " +
			"token, a\ncertificate, an EC2 instance identity or a TPM for one of the server's methods. It is sent " +
			"only after the\nserver is verified. Other users can see arguments in the process list. See " +
			"docs/identities/machines.md.",
		Example: "  chancery join --server ca.example.org:8443 --ca-pin PIN --method ec2 --aws\n" +
			"  chancery join --server ca.example.org:8443 --ca-pin PIN --method metal --tpm",
		Args: func(_ *cobra.Command, args []string) error {
			if len(args) > 1 { // not quoted: one may be a token
				return fmt.Errorf("join takes at most one argument, the join token; got %d", len(args))
			}
			return nil
		},
		RunE: func(cmd *cobra.Command, args []string) error {
			if len(args) > 0 {
				flags.Token = args[0]
			}
			o, err := flags.Options(cmd.InOrStdin())
			if err != nil {
				return fmt.Errorf("join: %w", err)
			}
			o.StateDir = dir
			o.Force = force
			o.Timeout = timeout
			o.Warn = func(err error) { fmt.Fprintf(cmd.ErrOrStderr(), "Warning: %v.\n", err) }
			m, err := join.Join(cmd.Context(), o)
			if err != nil {
				return fmt.Errorf("join: %w", err)
			}
			if format == "json" {
				return process.WriteJSON(cmd.OutOrStdout(), joined{m.Name, m.ID.String(), dir, m.Expires})
			}
			until := ""
			if !m.Expires.IsZero() {
				until = " until " + text.Time(m.Expires)
			}
			fmt.Fprintf(cmd.OutOrStdout(), "Enrolled as machine %s (%s)%s. Its state is in %s.\n",
				m.Name, m.ID, until, dir)
			return nil
		},
	}
	flags.Add(cmd)
	cmd.Flags().StringVar(&dir, "state-dir", join.DefaultStateDir, "directory for the machine's key and roots")
	cmd.Flags().BoolVar(&force, "force", false, "replace the enrollment in the state directory")
	cli.AddDuration(cmd, &timeout, "timeout", join.DefaultTimeout,
		"how long to retry unreachable or busy servers and metadata services")
	cli.AddFormat(cmd, &format)
	return cmd
}

// joined is the output of `join -o json`.
type joined struct {
	Name     string    `json:"name"`
	SPIFFEID string    `json:"spiffeId"`
	StateDir string    `json:"stateDir"`
	Expires  time.Time `json:"expires,omitzero"`
}
