package policy

import (
	"strings"

	"github.com/spf13/cobra"

	"github.com/chancery-project/chancery/internal/collect"
	"github.com/chancery-project/chancery/policy/lint"
)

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
