package policy

import (
	"github.com/spf13/cobra"

	"github.com/chancery-project/chancery/cmd/chancery/cli"
)

// Command returns `chancery policy`.
func Command() *cobra.Command {
	return cli.NewGroup(&cobra.Command{
		Use: "policy", Short: "Check, explain, test, compare and compile policies",
		Long: "Works with Istio's and Linkerd's authorization and authentication policies, and Kuma's permissions\n" +
			"for external services. It reads them from files, a cluster or a running server.\n" +
			"See docs/traffic/policy.md for the file formats and the differences from Istio.",
	}, checkCommand(), explainCommand(), compileCommand(), testCommand(), diffCommand(), SimulateCommand(),
		StatusCommand(), convertCommand())
}

// failed is the exit code for an invalid policy, a failed assertion or a difference.
const failed = 1
