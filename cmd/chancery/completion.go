package main

import (
	"context"
	"io"
	"regexp"
	"slices"
	"strings"
	"time"

	"github.com/spf13/cobra"
	"github.com/spf13/pflag"
	"google.golang.org/grpc"

	"github.com/chancery-project/chancery/api/adminv1"
	"github.com/chancery-project/chancery/bundle/distribute"
	"github.com/chancery-project/chancery/internal/collect"
	"github.com/chancery-project/chancery/rotate/phases"
	"github.com/chancery-project/chancery/server/adminapi"
	"github.com/chancery-project/chancery/server/adminflags"
)

// completionTimeout bounds how long a shell waits for the names that a server has.
const completionTimeout = 2 * time.Second

var (
	// formatNames lists the formats that the help of -o or --format may offer.
	formatNames = []string{
		"bundlemap", "cfssl", "combined", "envoy", "json", "pem", "pkcs12", "spiffe", "text", "yaml", "ztunnel",
	}

	// fileArgument matches a usage line in which an argument names a file or a program, such as "inspect FILE" or
	// "check [FILE]". It does not match the value of a flag, as in "doctor -c FILE".
	fileArgument = regexp.MustCompile(`(^\S+|[A-Z]) \[?(FILE|DIR|IN\b)|CHAIN|RELOAD-COMMAND`)

	// fileFlags lists the flags whose value is a file. A flag that means something else in other commands is listed
	// with its command.
	fileFlags = []string{
		"admin", "admin-credentials", "bootstrap", "capture-socket", "cert", "checkpoint", "csr", "file",
		"https-cert-dir", "issuer", "join-file", "jwks", "jwt", "key", "kubeconfig", "kuma-config", "linkerd-config",
		"new-root", "oidc-token-file", "out", "password-file", "pid-file", "policies", "replace", "save", "sealing-key",
		"server-roots", "socket", "spire-socket", "state-dir", "ticket", "token-file", "tpm-certificate", "tpm-device",
		"values", "via-agent", "web-roots",
		"authority init --root", "backup --output", "bootstrap init --root", "join --certificate",
		"policy simulate --access-log", "proxy bootstrap --envoy-admin", "state export --output", "state move --from",
	}

	// argumentNames lists the commands whose argument is a name that the server has.
	argumentNames = map[string]lister{
		"machine allow": evictedMachines, "machine evict": enrolledMachines, "why": enrolledMachines,
		"registration delete": registrations, "registration update": registrations,
	}
)

// walk calls f for cmd and every command below it.
func walk(cmd *cobra.Command, f func(*cobra.Command)) {
	f(cmd)
	for _, sub := range cmd.Commands() {
		walk(sub, f)
	}
}

// addCompletions adds shell completion for a command's flag values and arguments. Flags and arguments that it does not
// know complete to nothing.
func addCompletions(cmd *cobra.Command) {
	values := map[string][]string{
		"against":    {"agents"},
		"compat":     {"istio"},
		"log-format": {"text", "json"},
		"log-level":  {"debug", "info", "warn", "error"},
		"reason":     {adminapi.Compromised},
	}
	if commandName(cmd) == "revoke" {
		values["reason"] = distribute.Reasons()
	}
	// Offer the formats that the flag's own help text mentions.
	for _, name := range []string{"output", "format"} {
		if f := cmd.Flags().Lookup(name); f != nil && f.DefValue != "" { // the -o of `state export` is a file
			words := strings.FieldsFunc(f.Usage, func(r rune) bool { return strings.ContainsRune(" ,;:()", r) })
			values[name] = collect.Filter(formatNames, func(format string) bool { return slices.Contains(words, format) })
		}
	}
	// The calls below fail only if the command lacks the flag or has its own completion for it.
	for name, list := range values {
		_ = cmd.RegisterFlagCompletionFunc(name, cobra.FixedCompletions(list, cobra.ShellCompDirectiveNoFileComp))
	}
	_ = cmd.RegisterFlagCompletionFunc("machine", lister(enrolledMachines).complete)
	name := commandName(cmd)
	cmd.Flags().VisitAll(func(f *pflag.Flag) {
		if slices.Contains(fileFlags, f.Name) || slices.Contains(fileFlags, name+" --"+f.Name) {
			_ = cmd.RegisterFlagCompletionFunc(f.Name, anyFile)
		}
	})
	for _, name := range []string{"config", "mesh-config"} {
		_ = cmd.MarkFlagFilename(name, "yaml", "yml", "json")
	}
	for _, name := range []string{"dir", "kubelet-dir", "log", "socket-dir", "write"} {
		_ = cmd.MarkFlagDirname(name)
	}
	switch list := argumentNames[name]; {
	case list != nil:
		cmd.ValidArgsFunction = func(cmd *cobra.Command, args []string, typed string) ([]string, cobra.ShellCompDirective) {
			if len(args) > 0 {
				return nil, cobra.ShellCompDirectiveNoFileComp
			}
			return list.complete(cmd, args, typed)
		}
	case fileArgument.MatchString(cmd.Use):
		cmd.ValidArgsFunction = anyFile
	case cmd.Name() == "override":
		cmd.ValidArgs = []string{
			phases.GateReplicas, phases.GateConsumers, phases.GateReaders, phases.GateStragglers, phases.GateIssuers,
			phases.GateRestarts, phases.GateSPIRE, phases.GateSiblings, phases.GateVerifiers, phases.GateParent,
			phases.GateChain, phases.GateTokens, phases.GateSecrets,
		}
	}
}

var anyFile = cobra.FixedCompletions(nil, cobra.ShellCompDirectiveDefault)

// lister returns the names that a server has. Without a page size, the server returns all of them.
type lister func(context.Context, *grpc.ClientConn) ([]cobra.Completion, error)

// complete asks the server that the command would use. It is silent, and offers nothing after any failure.
func (list lister) complete(cmd *cobra.Command, args []string, _ string) (names []string, _ cobra.ShellCompDirective) {
	cmd.SetErr(io.Discard)
	if cmd.Root().PersistentPreRunE(cmd, args) == nil {
		var server adminflags.Flags
		server.Config, _ = cmd.Flags().GetString("config")
		server.Socket, _ = cmd.Flags().GetString("admin")
		_ = server.CallConn(cmd.Context(), completionTimeout, func(ctx context.Context, conn *grpc.ClientConn) (err error) {
			names, err = list(ctx, conn)
			return err
		})
	}
	return names, cobra.ShellCompDirectiveNoFileComp
}

func enrolledMachines(ctx context.Context, conn *grpc.ClientConn) ([]cobra.Completion, error) {
	all, err := adminv1.NewMachinesClient(conn).ListMachines(ctx, new(adminv1.ListMachinesRequest))
	return collect.Map(all.GetMachines(), (*adminv1.EnrolledMachine).GetName), err
}

func evictedMachines(ctx context.Context, conn *grpc.ClientConn) ([]cobra.Completion, error) {
	all, err := adminv1.NewMachinesClient(conn).ListMachines(ctx, new(adminv1.ListMachinesRequest))
	return collect.Map(all.GetEvicted(), (*adminv1.EvictedMachine).GetName), err
}

func registrations(ctx context.Context, conn *grpc.ClientConn) ([]cobra.Completion, error) {
	client := adminv1.NewRegistrationsClient(conn)
	all, err := client.ListRegistrations(ctx, new(adminv1.ListRegistrationsRequest))
	return collect.Map(all.GetRegistrations(), func(r *adminv1.RegistrationInfo) cobra.Completion {
		return cobra.CompletionWithDesc(r.GetId(), r.GetSpiffeId())
	}), err
}
