// Package policy owns `chancery policy`: what is asked about policies before they are applied and after: are they valid, whom do they let in and
// why, what do proxies get of them, does that hold what was asserted, and what would another version of them change.
//
// It refuses to decide by anything but policy.Effective, and to answer as if what it could not read were not there.
package policy

import (
	"github.com/spf13/cobra"

	"github.com/chancery-project/chancery/cmd/chancery/internal/cli"
)

// Command returns `chancery policy`.
func Command() *cobra.Command {
	cmd := &cobra.Command{
		Use: "policy", Short: "Check, explain, test, compare and compile policies", Args: cli.Group, RunE: cli.Help,
		Long: "Works with Istio's PeerAuthentication, RequestAuthentication and AuthorizationPolicy objects, read " +
			"from files,\n" +
			"a cluster or a running server. See docs/policy.md for the file formats and the differences from " +
			"Istio.",
	}
	cmd.AddCommand(checkCommand(), explainCommand(), compileCommand(), testCommand(), diffCommand(), SimulateCommand(), StatusCommand())
	return cmd
}

// failed is the code of a command that did its work and found what it was asked to look for: an invalid policy, a failed assertion, a difference.
const failed = 1
