package main

import (
	"cmp"
	"runtime"
	"runtime/debug"

	"github.com/spf13/cobra"

	"github.com/chancery-project/chancery/admin/cli"
)

// These override the build info. The Makefile sets them, with the version in the chart's Chart.yaml:
//
//	go build -ldflags '-X main.version=v1.2.3 -X main.commit=0123abc'
var version, commit string

// build describes this binary. It is the output of `chancery version -o json`.
type build struct {
	Version   string `json:"version"`
	Commit    string `json:"commit"`   // empty if unknown
	Modified  bool   `json:"modified"` // the work tree had uncommitted changes
	GoVersion string `json:"goVersion"`
	Platform  string `json:"platform"`
}

// buildOf combines the build info, which may be nil, with the values set at link time.
func buildOf(info *debug.BuildInfo, version, commit string) build {
	info = cmp.Or(info, new(debug.BuildInfo))
	settings := map[string]string{}
	for _, s := range info.Settings {
		settings[s.Key] = s.Value
	}
	b := build{
		Version:   cmp.Or(version, info.Main.Version),
		Commit:    cmp.Or(commit, settings["vcs.revision"]),
		Modified:  settings["vcs.modified"] == "true",
		GoVersion: cmp.Or(info.GoVersion, runtime.Version()),
		Platform:  runtime.GOOS + "/" + runtime.GOARCH,
	}
	if b.Version == "" || b.Version == "(devel)" {
		b.Version = "devel"
	}
	return b
}

func (b build) String() string {
	s := b.Version
	if b.Commit != "" {
		s += ", revision " + b.Commit
		if b.Modified {
			s += " with changes"
		}
	}
	return s + ", " + b.GoVersion
}

func versionCommand(b build) *cobra.Command {
	var format string
	cmd := &cobra.Command{
		Use: "version", Short: "Print the version and commit of this binary", Args: cli.NoArgs,
		RunE: func(cmd *cobra.Command, _ []string) error {
			return cli.Printf(cmd.OutOrStdout(), format, b, "chancery version %s\n", b)
		},
	}
	cli.AddFormat(cmd, &format)
	return cmd
}
