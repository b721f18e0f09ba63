package cli

import (
	"errors"
	"fmt"
	"regexp"
	"strings"

	"github.com/spf13/cobra"
	"github.com/spf13/pflag"

	"github.com/chancery-project/chancery/internal/process"
	"github.com/chancery-project/chancery/internal/text"
)

// NewGroup completes a command that only has subcommands.
func NewGroup(cmd *cobra.Command, subcommands ...*cobra.Command) *cobra.Command {
	cmd.Args = Group
	cmd.RunE = Help
	cmd.AddCommand(subcommands...)
	return cmd
}

// Help is the RunE of a command that only has subcommands. Use it with Args: Group, so that a misspelled subcommand is
// an error instead of help text and exit code 0.
func Help(cmd *cobra.Command, _ []string) error { return cmd.Help() }

// Group is the Args of such a command.
func Group(cmd *cobra.Command, args []string) error {
	if len(args) == 0 {
		return nil
	}
	var known []string
	for _, c := range cmd.Commands() {
		if c.IsAvailableCommand() {
			known = append(known, c.Name())
		}
	}
	if meant := text.Nearest(args[0], known); meant != "" {
		return fmt.Errorf("%sunknown command %q; did you mean %q?", prefix(cmd), args[0], meant)
	}
	return fmt.Errorf("%sunknown command %q; available commands: %s", prefix(cmd), args[0], strings.Join(known, ", "))
}

// NoArgs is the Args of a command that takes flags only.
func NoArgs(cmd *cobra.Command, args []string) error {
	if len(args) == 0 {
		return nil
	}
	return fmt.Errorf("%sunexpected argument %q; this command takes only flags", prefix(cmd), args[0])
}

// OneArg is the Args of a command that takes exactly one, which its Use names.
func OneArg(cmd *cobra.Command, args []string) error { return between(cmd, args, 1, 1) }

// MaybeOneArg is the Args of a command that takes one at most.
func MaybeOneArg(cmd *cobra.Command, args []string) error { return between(cmd, args, 0, 1) }

// OneOrTwoArgs is the Args of a command that takes one or two.
func OneOrTwoArgs(cmd *cobra.Command, args []string) error { return between(cmd, args, 1, 2) }

// TwoArgs is the Args of a command that takes exactly two, which its Use names.
func TwoArgs(cmd *cobra.Command, args []string) error { return between(cmd, args, 2, 2) }

func between(cmd *cobra.Command, args []string, least, most int) error {
	how := cmd.Use
	if cmd.HasParent() {
		how = cmd.Parent().CommandPath() + " " + how
	}
	switch {
	case len(args) < least:
		return fmt.Errorf("%smissing argument; usage: %s", prefix(cmd), how)
	case len(args) > most:
		return fmt.Errorf("%sunexpected argument %q; usage: %s", prefix(cmd), args[most], how)
	}
	return nil
}

// FlagError adds the command name to a flag error, and the nearest flag or a pointer to --help.
func FlagError(cmd *cobra.Command, err error) error {
	if unknown, ok := errors.AsType[*pflag.NotExistError](err); ok {
		var known []string
		cmd.Flags().VisitAll(func(f *pflag.Flag) {
			if !f.Hidden {
				known = append(known, f.Name)
			}
		})
		if meant := text.Nearest(unknown.GetSpecifiedName(), known); meant != "" {
			return fmt.Errorf("%s%w; did you mean --%s?", prefix(cmd), err, meant)
		}
	}
	return fmt.Errorf("%s%w; see --help", prefix(cmd), err)
}

// prefix returns the command's path as an error prefix, without the program name, which main adds.
func prefix(cmd *cobra.Command) string {
	if !cmd.HasParent() {
		return ""
	}
	return strings.TrimPrefix(cmd.CommandPath(), cmd.Root().CommandPath()+" ") + ": "
}

var (
	// docsPath matches the path of a manual page at the start of a word, such as docs/operate/admin.md.
	docsPath = regexp.MustCompile(`(^|[\s(])(docs/[\w/-]+\.md)`)
	// release matches the versions that have a tag, such as v1.2.3 or 1.2.3-rc.1, unlike "devel" and Go's
	// pseudo-versions.
	release = regexp.MustCompile(`^v?(\d+\.\d+\.\d+(?:-[a-z]+[.\d]*)?)$`)
)

// ProjectURL precedes the path of a file in the repository, as in the runbook links of the chart's alerts. It has the
// tag of a release, so that its links still work after pages have moved.
func ProjectURL(version string) string {
	ref := "main"
	if m := release.FindStringSubmatch(version); m != nil {
		ref = "v" + m[1]
	}
	return "https://github.com/chancery-project/chancery/blob/" + ref + "/"
}

// LinkDocs replaces the paths of the manual's pages with URLs, because the manual is not installed.
func LinkDocs(text string) string {
	return docsPath.ReplaceAllString(text, "${1}"+ProjectURL(process.Version())+"$2")
}
