package main

import (
	"errors"
	"fmt"
	"io"
	"slices"

	"github.com/spf13/cobra"
	"github.com/spf13/pflag"

	"github.com/chancery-project/chancery/admin/cli"
	"github.com/chancery-project/chancery/internal/collect"
)

// targetFlags lists the flags that name what a command acts on, although each takes one value. If one is repeated, the
// command runs once for each value.
var targetFlags = map[string][]string{
	"log events":          {"actor"},
	"registration create": {"id", "machine", "group"},
	"registration list":   {"machine", "group"},
	"revoke":              {"node"},
	"spire pods":          {"pod-namespace"},
}

// handleRepeatedFlags looks for a single-valued flag that is given several different values, of which cobra would
// silently keep the last. It makes the command run for each value of one of targetFlags, and warns of any other. It
// ignores errors in the command line, which cobra reports later.
func handleRepeatedFlags(root *cobra.Command, args []string) {
	cmd, rest, err := root.Find(args)
	if err != nil {
		return
	}
	flags := pflag.NewFlagSet("", pflag.ContinueOnError)
	flags.SetOutput(io.Discard)
	flags.AddFlagSet(cmd.LocalFlags())
	flags.AddFlagSet(cmd.InheritedFlags())
	given := map[*pflag.Flag][]string{}
	_ = flags.ParseAll(rest, func(f *pflag.Flag, value string) error {
		given[f] = collect.AppendNew(given[f], value)
		return nil
	})
	flags.VisitAll(func(f *pflag.Flag) {
		_, isList := f.Value.(pflag.SliceValue)
		switch {
		case len(given[f]) < 2 || isList || f.Value.Type() == "stringToString": // no value is lost
		case slices.Contains(targetFlags[commandName(cmd)], f.Name):
			runForEach(cmd, f, given[f])
		default: // do not print the values, which may be secrets
			fmt.Fprintf(cmd.ErrOrStderr(), "Warning: --%s takes one value, so only the last one is used.\n", f.Name)
		}
	})
}

// runForEach makes a command run once for each value of a flag, even after a failure. A failure's exit code takes
// precedence over that of an incomplete result.
func runForEach(cmd *cobra.Command, f *pflag.Flag, values []string) {
	runOne := cmd.RunE
	cmd.RunE = func(cmd *cobra.Command, args []string) error {
		var errs []error
		failed := false
		for _, value := range values {
			err := f.Value.Set(value)
			if err == nil {
				err = runOne(cmd, args)
			}
			if err != nil {
				exit, hasCode := errors.AsType[*cli.ExitError](err)
				failed = failed || !hasCode || exit.Code == 1
				errs = append(errs, fmt.Errorf("--%s %s: %w", f.Name, cli.Quote(value), err))
			}
		}
		if failed {
			return &cli.ExitError{Code: 1, Err: errors.Join(errs...)}
		}
		return errors.Join(errs...)
	}
}
