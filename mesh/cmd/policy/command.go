package policy

import (
	"strings"

	"github.com/spf13/cobra"

	"github.com/chancery-project/chancery/admin/cli"
	"github.com/chancery-project/chancery/internal/collect"
	"github.com/chancery-project/chancery/policy/lint"
)

// Command returns `chancery policy`. Its status uses the dev server's admin socket if no server is selected.
func Command(devAdmin string) *cobra.Command {
	return cli.NewGroup(&cobra.Command{
		Use: "policy", Short: "Check, explain, test, compare and compile policies",
		Long: "Works with Istio's and Linkerd's authorization and authentication policies, and Kuma's permissions\n" +
			"for external services. It reads them from files, a cluster or a running server.\n" +
			"See docs/traffic/policy.md for the file formats and the differences from Istio.",
	}, checkCommand(), explainCommand(), compileCommand(), testCommand(), diffCommand(), simulateCommand(),
		statusCommand(devAdmin), convertCommand())
}

// failed is the exit code for an invalid policy, a failed assertion or a difference.
const failed = 1

// completeFlag offers fixed values for a flag. The root command completes the flags that many commands share, like -o.
func completeFlag(cmd *cobra.Command, flag string, values ...cobra.Completion) {
	complete := cobra.FixedCompletions(values, cobra.ShellCompDirectiveNoFileComp)
	if err := cmd.RegisterFlagCompletionFunc(flag, complete); err != nil {
		panic(err) // the flag does not exist
	}
}

// lintCompletions returns the lint IDs with their descriptions.
func lintCompletions() []cobra.Completion {
	return collect.Map(lint.Catalogue, func(l lint.Lint) cobra.Completion {
		return cobra.CompletionWithDesc(l.ID, l.What)
	})
}

// completeSide completes OLD and NEW of diff. It offers @cluster and @server only after an @, because shells complete
// file names only when there are no other candidates.
func completeSide(_ *cobra.Command, _ []string, typed string) ([]cobra.Completion, cobra.ShellCompDirective) {
	if strings.HasPrefix(typed, "@") {
		return []cobra.Completion{cluster, running}, cobra.ShellCompDirectiveNoFileComp
	}
	return nil, cobra.ShellCompDirectiveDefault
}

// AddFormat adds -o, whose value is checked before the command runs.
func AddFormat(cmd *cobra.Command, format *string) {
	cli.AddFormats(cmd, format, "output format: text or json")
}

func addAllowEmpty(cmd *cobra.Command, to *bool) {
	cmd.Flags().BoolVar(to, "allow-empty", false, "accept files that contain no policy")
}
