package main

import (
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"slices"
	"strings"

	"github.com/spf13/cobra"

	"github.com/chancery-project/chancery/admin/cli"
	"github.com/chancery-project/chancery/admin/client"
	"github.com/chancery-project/chancery/agent"
	"github.com/chancery-project/chancery/cmd/chancery/dev"
	"github.com/chancery-project/chancery/cmd/chancery/extensions"
	"github.com/chancery-project/chancery/diagnose/doctor"
	"github.com/chancery-project/chancery/internal/config"
	"github.com/chancery-project/chancery/machine/join"
	"github.com/chancery-project/chancery/server"
	"github.com/chancery-project/chancery/server/adminflags"
)

// This file finds the server for a command line that names none, in the order that discoveryHelp describes, and sets -c
// or --admin as if the user had given it. "The package" is the deb or the rpm, whose configs are in packageDir.

// packageDir holds the configs of the deb and the rpm. Tests change it.
var packageDir = "/etc/chancery"

// enrollmentDir is where `chancery join` enrolls by default. Tests change it.
var enrollmentDir = join.DefaultStateDir

// discoveryHelp describes findServer, in `chancery help servers` and in docs/reference/cli.md.
const discoveryHelp = "Commands find the server by -c FILE or --admin ADDRESS, then by the address in $" +
	cli.AdminEnv + ", then by\nthe config file in $" + cli.ConfigEnv + ", then by a running `chancery dev` in its default " +
	"directory, then by\n/etc/chancery/server.yaml. On a host that runs only an agent, `doctor` uses " +
	"/etc/chancery/agent.yaml. An address is\nan admin socket or a remote server (docs/operate/admin.md).\n" +
	"Without a flag, a command that changes or exports state names the server on standard error.\n`server`, " +
	"`authority init`, `bootstrap init` and `state move` use neither the dev server nor /etc/chancery,\nand " +
	"`state import` does not use the dev server."

var (
	// otherConfig lists the commands whose -c is not a server's config.
	otherConfig = []string{"agent", "authority ceremony"}

	// neverDev lists the commands that never fall back to the dev server, because they create or overwrite state. Of
	// these, only `state import`, which needs the trust domain as a confirmation, falls back to the package's config.
	neverDev = []string{"server", "authority init", "bootstrap init", "state import", "state move"}

	// unannounced lists the commands that do not name a server found by fallback: those that only read, and `server`,
	// whose standard error is its log. A new command is announced until it is added here.
	unannounced = []string{
		"authority show", "bundle-key show", "doctor", "jwt discovery", "jwt keys", "log audit", "log prove", "log search",
		"log events", "log verify", "config check",
		"join-token list", "machine ca-pin", "machine list",
		"mesh route", "mesh status", "naming list", "naming show",
		"policy check", "policy compile", "policy diff", "policy explain", "policy simulate", "policy status",
		"registration list",
		"replica list", "revoke list", "rotate plan", "rotate status", "server", "spire pods", "spire status",
		"status", "svid list", "trust diff",
		"trust export", "trust list", "trust migrate plan", "trust migrate status", "trust show", "why",
		"whoami",
	}
)

// commandName returns a command's path without the program name, such as "rotate start".
func commandName(cmd *cobra.Command) string {
	return strings.TrimPrefix(cmd.CommandPath(), cmd.Root().CommandPath()+" ")
}

// usesServer reports whether the command's -c is a server's config.
func usesServer(cmd *cobra.Command) bool {
	return cmd.Flags().Lookup("config") != nil && !slices.Contains(otherConfig, commandName(cmd))
}

// needsServer reports whether a command line still lacks a server. A flag with an empty value counts as given, so that
// -c "$UNSET" does not select another server.
func needsServer(cmd *cobra.Command, args []string) bool {
	flags := cmd.Flags()
	switch {
	case !usesServer(cmd) || flags.Changed("config") || flags.Changed("admin"):
		return false
	// A policy command would merge the server's policies with its other input, so it gets a server only without any.
	case cmd.LocalFlags().Lookup("kubeconfig") != nil:
		noInput := len(args) == 0 && !flags.Changed("file") && !flags.Changed("kubeconfig")
		return noInput || (cmd.Name() == "diff" && slices.Contains(args, "@server"))
	case flags.Changed("log"): // only `log audit` needs a server besides the logs
		return commandName(cmd) == "log audit"
	case commandName(cmd) == "log verify" || commandName(cmd) == "config check":
		return len(args) == 0
	}
	return true
}

// passAdminOptions puts in the command's context the flags of tls:// addresses, and the extensions whose keys a
// server's config may have.
func passAdminOptions(cmd *cobra.Command) {
	if ctx := cmd.Context(); ctx != nil {
		ctx = adminflags.WithExtensions(ctx, extensions.Server())
		cmd.SetContext(client.WithOptions(ctx, adminflags.ClientOptions(cmd)))
	}
}

// findServer runs before every command and fills in -c or --admin as discoveryHelp describes. If there is no server,
// the command reports that itself, after it has checked its arguments.
func findServer(cmd *cobra.Command, args []string) error {
	passAdminOptions(cmd)
	// `chancery agent` without flags uses the enrollment that `chancery join` has left.
	bareAgent := commandName(cmd) == "agent" && !cmd.Flags().Changed("config") && !cmd.Flags().Changed("state-dir")
	if bareAgent && cli.IsRegular(join.File(enrollmentDir)) {
		return cmd.Flags().Set("state-dir", enrollmentDir)
	}
	if needsServer(cmd, args) {
		if err := selectDefault(cmd); err != nil {
			return err
		}
	}
	// If a command that takes both flags has only a config, look up its admin socket now. An invalid config must not
	// keep the admin from reaching a server that is still running.
	config := cmd.Flags().Lookup("config")
	address := cmd.Flags().Lookup("admin")
	takesBoth := usesServer(cmd) && address != nil
	if !takesBoth || address.Value.String() != "" || commandName(cmd) == "doctor" { // doctor's subject is the file
		return nil
	}
	file := config.Value.String()
	if !cli.IsRegular(file) {
		return nil
	}
	settings, mistake := server.Load(file, extensions.Server())
	if mistake == nil {
		adminflags.RememberSocket(cmd, file, settings.Storage.AdminSocket())
		return nil
	}
	if isAgentConfig(file) {
		return fmt.Errorf("%s is an agent's config, and this command needs a server's", file)
	}
	if socket := socketDespiteMistake(cmd, file, mistake); socket != "" {
		return errors.Join(config.Value.Set(""), address.Value.Set(socket))
	}
	return nil
}

// socketDespiteMistake returns the admin socket of an invalid config file if its server is running, or else "". It then
// prints mistake, the error in the file, as a warning.
func socketDespiteMistake(cmd *cobra.Command, config string, mistake error) string {
	if !cli.IsRegular(config) {
		return ""
	}
	dir := server.StateDirOf(config)
	socket := filepath.Join(dir, "admin.sock")
	if dir == "" || client.Probe(cmd.Context(), socket) != nil {
		return ""
	}
	fmt.Fprintf(cmd.ErrOrStderr(), "Warning: %v\nUsing the running server at %s.\n", mistake, socket)
	return socket
}

// selectDefault fills in -c or --admin for a command line that has neither.
func selectDefault(cmd *cobra.Command) error {
	name := commandName(cmd)
	flags := cmd.Flags()
	if kind, _ := flags.GetString("kind"); name == "config check" && kind == "agent" {
		return flags.Lookup("config").Value.Set(filepath.Join(packageDir, "agent.yaml"))
	}
	announce := !slices.Contains(unannounced, name)
	address := strings.TrimSpace(os.Getenv(cli.AdminEnv))
	if address != "" && flags.Lookup("admin") != nil {
		if announce {
			fmt.Fprintf(cmd.ErrOrStderr(), "Using the server %s (from %s).\n", client.Describe(address), cli.AdminEnv)
		}
		return flags.Lookup("admin").Value.Set(address)
	}
	config := os.Getenv(cli.ConfigEnv)
	socket := ""
	// found describes the chosen server to the user.
	found := fmt.Sprintf("the server configured in %s (from %s)", config, cli.ConfigEnv)
	switch {
	case config != "":
		if _, err := os.Stat(config); err != nil {
			return fmt.Errorf("%s: %w", cli.ConfigEnv, err)
		}
	case address != "": // the command needs a config, and the user does not mean the dev server
		return nil
	case slices.Contains(neverDev, name) && name != "state import":
		return nil
	// The dev server may not be used or is not running, so try the package's config.
	case slices.Contains(neverDev, name) || client.Probe(cmd.Context(), dev.DefaultAdmin()) != nil:
		if config = packageConfig(name); config == "" {
			return nil
		}
		found = "the server configured in " + config
	default:
		socket = dev.DefaultAdmin()
		config = filepath.Join(filepath.Dir(socket), "server.yaml")
		found = "the dev server in " + filepath.Dir(socket)
	}
	if announce || (address != "" && name != "server") {
		fmt.Fprintf(cmd.ErrOrStderr(), "Using %s.\n", found)
	}
	// Setting the Value leaves the flag marked as not given, so suggested commands do not repeat it.
	switch {
	case flags.Changed("log"): // --log excludes -c, so set --admin
		settings, mistake := server.Load(config, extensions.Server())
		if mistake == nil {
			return flags.Lookup("admin").Value.Set(settings.Storage.AdminSocket())
		}
		if socket := socketDespiteMistake(cmd, config, mistake); socket != "" {
			return flags.Lookup("admin").Value.Set(socket)
		}
		return mistake
	// Address the dev server by its socket, unless the command reads a config for its logs or to check it.
	case socket != "" && flags.Lookup("admin") != nil && flags.Lookup("log") == nil && name != "doctor":
		return flags.Lookup("admin").Value.Set(socket)
	}
	return flags.Lookup("config").Value.Set(config)
}

// packageConfig returns the package's config for a command, or "" if there is none. The package installs both configs
// on every host, so that of the server does not count where only the agent has been set up.
func packageConfig(command string) string {
	serverFile := filepath.Join(packageDir, "server.yaml")
	agentFile := filepath.Join(packageDir, "agent.yaml")
	noServer := !hasServerState(serverFile)
	onlyAgent := noServer && agentIsSetUp(agentFile)
	switch {
	case command == "config check" && noServer && isInvalidAgent(agentFile),
		onlyAgent && (command == "doctor" || command == "config check"):
		return agentFile
	case onlyAgent || isMissing(serverFile):
		return ""
	}
	return serverFile
}

// hasServerState reports whether a server has been set up with a config. It also returns true if the config cannot be
// loaded, so that the command goes on to report that error.
func hasServerState(config string) bool {
	if isMissing(config) {
		return false
	}
	s, err := server.Load(config, extensions.Server())
	return err != nil || !isMissing(s.Storage.RootsFile()) || !isMissing(s.Storage.AdminSocket())
}

// agentIsSetUp reports whether an agent's config is valid and, on a machine, has an enrollment.
func agentIsSetUp(config string) bool {
	s, err := agent.Load(config, extensions.Agent())
	if err != nil || s.Machine == nil {
		return err == nil
	}
	_, err = join.Load(s.Machine.StateDir)
	return !errors.Is(err, join.ErrNotEnrolled)
}

func isAgentConfig(file string) bool {
	data, _ := config.Read(file)
	return doctor.IsAgentConfig(data)
}

func isInvalidAgent(config string) bool {
	_, err := agent.Load(config, extensions.Agent())
	return err != nil && !isMissing(config)
}

func isMissing(file string) bool {
	_, err := os.Stat(file)
	return errors.Is(err, fs.ErrNotExist)
}
