package cli

import (
	"fmt"
	"io"
	"time"

	"github.com/spf13/cobra"

	"github.com/chancery-project/chancery/internal/process"
	"github.com/chancery-project/chancery/internal/text"
)

// AddFormat adds -o, for text or json, to a command without a PreRunE. The value is checked before the command runs.
func AddFormat(cmd *cobra.Command, format *string) { AddFormats(cmd, format, "text or json") }

// AddFormats is AddFormat with its own help text, and with any formats besides text and json.
func AddFormats(cmd *cobra.Command, format *string, usage string, others ...string) {
	known := append([]string{"text", "json"}, others...)
	cmd.Flags().StringVarP(format, "output", "o", "text", usage)
	cmd.PreRunE = func(*cobra.Command, []string) error { return process.CheckFormat(*format, known...) }
}

// Print writes v if the format is json, and otherwise calls printText.
func Print(out io.Writer, format string, v any, printText func(io.Writer)) error {
	if format == "json" {
		return process.WriteJSON(out, v)
	}
	printText(out)
	return nil
}

// Printf is Print for a text that one call of fmt.Fprintf writes.
func Printf(out io.Writer, format string, v any, text string, args ...any) error {
	if format == "json" {
		return process.WriteJSON(out, v)
	}
	_, err := fmt.Fprintf(out, text, args...)
	return err
}

// AddDuration adds a duration flag that also accepts days, weeks and years.
func AddDuration(cmd *cobra.Command, d *time.Duration, name string, value time.Duration, usage string) {
	*d = value
	cmd.Flags().Var((*durationValue)(d), name, usage)
	cmd.Flags().Lookup(name).DefValue = text.FlagValue(value)
}

type durationValue time.Duration

func (v *durationValue) String() string { return time.Duration(*v).String() }

func (v *durationValue) Type() string { return "duration" }

func (v *durationValue) Set(s string) error {
	d, err := text.ParseDuration(s)
	if err == nil {
		*v = durationValue(d)
	}
	return err
}
