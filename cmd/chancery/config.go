package main

import (
	"errors"
	"fmt"
	"io"
	"strings"
	"time"

	"github.com/spf13/cobra"

	"github.com/chancery-project/chancery/admin/cli"
	"github.com/chancery-project/chancery/agent"
	"github.com/chancery-project/chancery/api/adminv1"
	"github.com/chancery-project/chancery/cmd/chancery/extensions"
	"github.com/chancery-project/chancery/diagnose/doctor"
	"github.com/chancery-project/chancery/internal/config"
	"github.com/chancery-project/chancery/internal/process"
	"github.com/chancery-project/chancery/server"
	"github.com/chancery-project/chancery/server/adminflags"
)

func configCommand() *cobra.Command {
	return cli.NewGroup(&cobra.Command{Use: "config", Short: "Check a config file, or reload a server's"},
		configCheckCommand(), configReloadCommand())
}

func configCheckCommand() *cobra.Command {
	var file, kind, format string
	cmd := &cobra.Command{
		Use: "check [FILE]", Short: "Check whether a server or an agent would start with a config file",
		Long: "Fails, and names the key, if a server or an agent certainly cannot start with the file. It changes\n" +
			"nothing. What it cannot see or reach is listed as skipped, so it also works on another host.",
		Example: "  chancery config check server.yaml", Args: cli.MaybeOneArg,
		RunE: func(cmd *cobra.Command, args []string) error {
			switch {
			case kind != "" && kind != "server" && kind != "agent":
				return fmt.Errorf("--kind %.40q: use server or agent", kind)
			case len(args) > 0 && file != "":
				return errors.New("config check: FILE and -c are both given; use one")
			case len(args) > 0:
				file = args[0]
			}
			data, err := config.Read(file)
			if err != nil {
				return err
			}
			if kind == "agent" || (kind == "" && doctor.IsAgentConfig(data)) {
				return printCheck(cmd.OutOrStdout(), format, file, "agent", agent.Check(data, file, false, extensions.Agent()))
			}
			return printCheck(cmd.OutOrStdout(), format, file, "server", server.Check(cmd.Context(), data, file, extensions.Server()))
		},
	}
	cmd.Flags().StringVarP(&file, "config", "c", "", "config file of a server or an agent (YAML)")
	cmd.Flags().StringVar(&kind, "kind", "", "server or agent (default: by the file's keys)")
	cli.AddFormat(cmd, &format)
	return cmd
}

func printCheck(out io.Writer, format, file, kind string, c *config.Check) error {
	if format == "json" {
		result := map[string]any{"file": file, "kind": kind, "skipped": append([]config.Skipped{}, c.Skipped...)}
		if len(c.Warnings) > 0 {
			result["warnings"] = c.Warnings
		}
		if c.Err != nil {
			result["error"] = c.Err.Error()
		}
		return errors.Join(c.Err, process.WriteJSON(out, result))
	} else if c.Err != nil {
		return c.Err
	}
	for _, s := range c.Skipped {
		fmt.Fprintf(out, "skipped  %s: %s\n", s.Key, process.Printable(s.Reason))
	}
	for _, warning := range c.Warnings {
		fmt.Fprintf(out, "Warning: %s.\n", warning)
	}
	fmt.Fprintf(out, "Found nothing in %s that keeps the %s from starting; %d skipped.\n", file, kind, len(c.Skipped))
	return nil
}

func configReloadCommand() *cobra.Command {
	var o adminflags.Options
	return o.AddTo(&cobra.Command{
		Use: "reload", Short: "Make a server apply its config file and reopen its audit log", Args: cli.NoArgs,
		Long: "Makes one server read the file that it was started with, and names the keys that still need a restart.\n" +
			"It fails if the server refuses the file, and no setting changes then. It needs the admin role.",
		RunE: func(cmd *cobra.Command, _ []string) error {
			r, err := cli.Call(cmd.Context(), o.Server.Path, time.Minute, adminv1.NewOperatorClient,
				adminv1.OperatorClient.ReloadConfig, new(adminv1.ReloadConfigRequest))
			if err != nil {
				return fmt.Errorf("config reload: %w", err)
			}
			return printReload(cmd.OutOrStdout(), o.Format, r)
		},
	})
}

func printReload(out io.Writer, format string, r *adminv1.ConfigReload) error {
	if format == "json" {
		return process.WriteJSON(out, map[string]any{
			"reloaded": true, "replica": r.GetReplica(), "file": r.GetConfigFile(),
			"applied":     append([]string{}, r.GetApplied()...),
			"needRestart": append([]string{}, r.GetNeedRestart()...),
			"unchecked":   append([]string{}, r.GetUnchecked()...),
		})
	}
	fmt.Fprintf(out, "Replica %s has reloaded %s.\n", r.GetReplica(), process.Printable(r.GetConfigFile()))
	list := func(title string, entries []string) {
		if len(entries) > 0 {
			fmt.Fprintln(out, title, process.Printable(strings.Join(entries, ", ")))
		}
	}
	list("Applied:", r.GetApplied())
	list("These keys need a restart:", r.GetNeedRestart())
	list("A restart may fail, so first verify", r.GetUnchecked())
	return nil
}
