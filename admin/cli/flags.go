package cli

import (
	"fmt"
	"io"
	"log/slog"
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

// LogFlags are the logging flags of long-running commands.
type LogFlags struct{ level, format string }

// Add adds the flags to a command.
func (f *LogFlags) Add(cmd *cobra.Command) {
	cmd.Flags().StringVar(&f.level, "log-level", "info", "debug, info, warn or error")
	cmd.Flags().StringVar(&f.format, "log-format", "text", "text or json")
}

// Logger returns the logger that the flags configure.
func (f *LogFlags) Logger(w io.Writer) (*slog.Logger, error) {
	var level slog.Level
	if err := level.UnmarshalText([]byte(f.level)); err != nil {
		return nil, fmt.Errorf("--log-level %q: use debug, info, warn or error", f.level)
	}
	opts := &slog.HandlerOptions{Level: level}
	switch f.format {
	case "text":
		return slog.New(slog.NewTextHandler(w, opts)), nil
	case "json":
		return slog.New(slog.NewJSONHandler(w, opts)), nil
	}
	return nil, fmt.Errorf("--log-format %q: use text or json", f.format)
}
