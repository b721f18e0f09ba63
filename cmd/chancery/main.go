// Command chancery is a certificate authority and identity service for service meshes. One binary holds the server, the
// node agent and the admin commands.
//
// This package builds the root command and applies what all commands share: server discovery, help, shell completion
// and exit codes. Each top-level command has its own package, which holds flags and printing.
package main

import (
	"context"
	"errors"
	"fmt"
	"io"
	"log/slog"
	"net"
	"os"
	"os/signal"
	"runtime/debug"
	"slices"
	"strings"
	"sync"
	"syscall"

	"github.com/spf13/cobra"

	"github.com/chancery-project/chancery/admin/cli"
	agentconfig "github.com/chancery-project/chancery/agent"
	"github.com/chancery-project/chancery/cmd/chancery/agent"
	"github.com/chancery-project/chancery/cmd/chancery/bundlekey"
	"github.com/chancery-project/chancery/cmd/chancery/ceremony"
	"github.com/chancery-project/chancery/cmd/chancery/dev"
	"github.com/chancery-project/chancery/cmd/chancery/doctor"
	"github.com/chancery-project/chancery/cmd/chancery/downstream"
	"github.com/chancery-project/chancery/cmd/chancery/extensions"
	"github.com/chancery-project/chancery/cmd/chancery/inspect"
	"github.com/chancery-project/chancery/cmd/chancery/join"
	"github.com/chancery-project/chancery/cmd/chancery/jwt"
	"github.com/chancery-project/chancery/cmd/chancery/log"
	"github.com/chancery-project/chancery/cmd/chancery/machine"
	"github.com/chancery-project/chancery/cmd/chancery/naming"
	"github.com/chancery-project/chancery/cmd/chancery/preflight"
	"github.com/chancery-project/chancery/cmd/chancery/registration"
	"github.com/chancery-project/chancery/cmd/chancery/replica"
	"github.com/chancery-project/chancery/cmd/chancery/revoke"
	"github.com/chancery-project/chancery/cmd/chancery/rotate"
	"github.com/chancery-project/chancery/cmd/chancery/server"
	"github.com/chancery-project/chancery/cmd/chancery/spire"
	"github.com/chancery-project/chancery/cmd/chancery/state"
	"github.com/chancery-project/chancery/cmd/chancery/status"
	"github.com/chancery-project/chancery/cmd/chancery/svid"
	"github.com/chancery-project/chancery/cmd/chancery/trust"
	"github.com/chancery-project/chancery/cmd/chancery/ui"
	"github.com/chancery-project/chancery/cmd/chancery/whoami"
	"github.com/chancery-project/chancery/cmd/chancery/why"
	"github.com/chancery-project/chancery/internal/config"
	"github.com/chancery-project/chancery/internal/notice"
	"github.com/chancery-project/chancery/internal/process"
	"github.com/chancery-project/chancery/mesh/cmd/mesh"
	"github.com/chancery-project/chancery/mesh/cmd/policy"
	"github.com/chancery-project/chancery/mesh/cmd/proxy"
)

func main() {
	ctx, stop := signal.NotifyContext(context.Background(), os.Interrupt, syscall.SIGTERM)
	context.AfterFunc(ctx, stop) // a second signal kills a process that is slow to stop
	os.Exit(run(ctx, os.Args[1:], os.Stdin, os.Stdout, os.Stderr))
}

// run executes one command line and returns its exit code: 0 on success, including a long-running command stopped by a
// signal; 1 on failure or interruption; or the code of a cli.ExitError.
func run(ctx context.Context, args []string, stdin io.Reader, stdout, stderr io.Writer) int {
	return execute(ctx, newRoot(), args, stdin, stdout, stderr)
}

// execute runs a root command with the given arguments and streams, prints its error, and returns the exit code.
func execute(ctx context.Context, cmd *cobra.Command, args []string, stdin io.Reader, stdout, stderr io.Writer) int {
	ownsProcess := stderr == os.Stderr // false in tests, which must leave signals and global loggers alone
	if isPlugin(os.Args[0]) {
		stderr = asPlugin(cmd, stderr)
	}
	cmd.SetArgs(args)
	cmd.SetIn(stdin)
	cmd.SetOut(stdout)
	cmd.SetErr(stderr)
	handleRepeatedFlags(cmd, args)
	prepare := cmd.PersistentPreRunE
	cmd.PersistentPreRunE = func(cmd *cobra.Command, args []string) error {
		cmd.SetContext(notice.With(ctx, "", noticePrinter(cmd)))
		if ownsProcess {
			startService(cmd)
		}
		return prepare(cmd, args)
	}
	defer process.FlushLogs()
	executed, err := cmd.ExecuteContextC(ctx)
	if err == nil {
		return 0
	}
	message := err.Error()
	switch {
	case ctx.Err() != nil && errors.Is(err, context.Canceled):
		message = "interrupted"
	case errors.Is(err, config.ErrMissing) && os.Getenv(cli.AdminEnv) != "" && hostOnlyError(executed) != nil:
		message = fmt.Sprintf("%s is set, but %v", cli.AdminEnv, hostOnlyError(executed))
	case errors.Is(err, config.ErrMissing) && usesServer(executed):
		message += ", or set " + cli.ConfigEnv
	case isSocketDenied(err) && executed.Flags().Lookup("admin") != nil:
		message += "; run this command as root or as the server's user"
	}
	say(executed, slog.LevelError, "chancery:", message)
	if e, ok := errors.AsType[*cli.ExitError](err); ok {
		return e.Code
	}
	return 1
}

// isSocketDenied reports whether the user may not connect to a Unix socket. The errors of gRPC are explained already.
func isSocketDenied(err error) bool {
	dial, ok := errors.AsType[*net.OpError](err)
	return ok && dial.Net == "unix" && errors.Is(dial, os.ErrPermission)
}

// noticePrinter prints each notice once. A command may repeat a call, or ask several replicas at the same time.
func noticePrinter(cmd *cobra.Command) func(string) {
	var mu sync.Mutex
	printed := map[string]bool{}
	return func(text string) {
		mu.Lock()
		defer mu.Unlock()
		if !printed[text] {
			printed[text] = true
			say(cmd, slog.LevelInfo, "Note:", process.Printable(text))
		}
	}
}

func newRoot() *cobra.Command {
	root := newCommands()
	root.CompletionOptions.SetDefaultShellCompDirective(cobra.ShellCompDirectiveNoFileComp)
	wrapHelp(root)
	walk(root, addGroups)
	walk(root, completeHelp)
	walk(root, addCompletions)
	return root
}

// newCommands returns the tree of commands, without the help and completions that take most of the time to build.
func newCommands() *cobra.Command {
	info, _ := debug.ReadBuildInfo()
	b := buildOf(info, version, commit)
	process.SetVersion(b.Version)
	root := &cobra.Command{
		Use:   "chancery",
		Short: "Certificate authority and identity service for service meshes",
		Long: "Chancery is a certificate authority for service meshes. To try it on this machine, run `chancery dev`.\n" +
			"The manual is at docs/README.md.",
		SilenceErrors: true, SilenceUsage: true, Version: b.String(), Args: cli.Group, RunE: cli.Help,
		PersistentPreRunE: findServer,
	}
	root.SetFlagErrorFunc(flagError)
	servers := extensions.Server()
	authority := server.AuthorityCommand(servers)
	authority.AddCommand(ceremony.Command(), ceremony.ImportCommand())
	devAdmin := dev.DefaultAdmin()
	root.AddCommand(
		agent.Command(extensions.Agent()), agent.CSICommand(extensions.CSI()), authority, backupCommand(),
		bundlekey.Command(devAdmin), bundlekey.RecoveryCommand(devAdmin), configCommand(), dev.Command(servers),
		doctor.Command(servers, extensions.Agent()), downstream.Command(), inspect.Command(), join.Command(),
		jwt.Command(devAdmin), log.Command(servers), machine.Command(), machine.TokenCommand(), naming.Command(),
		preflight.Command(extensions.Chart()), registration.Command(), replica.Command(servers), revoke.Command(),
		revoke.RestoreCommand(), rotate.Command(devAdmin), server.Command(servers),
		server.BootstrapCommand(extensions.Chart()), spire.Command(devAdmin), state.Command(servers),
		status.Command(extensions.Why()), svid.Command(agentconfig.DefaultSocket, dev.DefaultSocket()),
		trust.Command(devAdmin), ui.Command(devAdmin, extensions.Console(), extensions.Why()), versionCommand(b),
		whoami.WhoAmICommand(), whoami.CertCommand(), why.Command(extensions.Why()))
	root.AddCommand(mesh.Command(), policy.Command(devAdmin), proxy.Command(agentconfig.DefaultSocket))
	return root
}

// backupCommand returns `chancery state export` under the name `chancery backup`. Cobra's aliases cannot change the
// level of a command.
func backupCommand() *cobra.Command {
	group := state.Command(extensions.Server())
	all := group.Commands()
	cmd := all[slices.IndexFunc(all, func(c *cobra.Command) bool { return c.Name() == "export" })]
	group.RemoveCommand(cmd)
	cmd.Use = "backup" + strings.TrimPrefix(cmd.Use, "export")
	cmd.Short = "Back up the CA's state to a file, as `state export` does"
	return cmd
}
