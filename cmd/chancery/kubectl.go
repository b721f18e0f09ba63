package main

import (
	"cmp"
	"errors"
	"io"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strings"

	"github.com/spf13/cobra"

	"github.com/chancery-project/chancery/admin/cli"
	"github.com/chancery-project/chancery/admin/portforward"
)

// This file makes the binary a kubectl plugin when it is installed as kubectl-chancery. Commands then reach the servers
// through the kubeconfig's cluster, and the commands that their output suggests begin with `kubectl chancery`.

const (
	pluginName = "kubectl-chancery"
	pluginHelp = "Commands reach the servers in the cluster of your kubeconfig, and need a ClusterRoleBinding to\n" +
		"chancery-viewer or chancery-admin. To select one server, use --admin kubernetes:///POD."
)

// isPlugin reports whether the program was started under the name by which kubectl finds it.
func isPlugin(program string) bool {
	return strings.TrimSuffix(strings.ToLower(filepath.Base(program)), ".exe") == pluginName
}

// asPlugin turns the root command into `kubectl chancery`, and returns the writer for its errors.
func asPlugin(root *cobra.Command, stderr io.Writer) io.Writer {
	suggest := suggester(root)
	root.Use = pluginName
	root.Annotations = map[string]string{cobra.CommandDisplayNameAnnotation: "kubectl chancery"}
	root.PersistentFlags().String("kubeconfig", "", "kubeconfig file (default: $KUBECONFIG, else ~/.kube/config)")
	_ = root.RegisterFlagCompletionFunc("kubeconfig", anyFile)
	root.PersistentFlags().String("context", "", "context of the kubeconfig (default: the current one)")
	root.PersistentPreRunE = func(cmd *cobra.Command, args []string) error {
		if printsProse(cmd) {
			cmd.SetOut(pluginWriter{cmd.OutOrStdout(), suggest})
		}
		passAdminOptions(cmd)
		return findCluster(cmd, args)
	}
	walk(root, func(cmd *cobra.Command) {
		if commandName(cmd) == serversTopic {
			cmd.Long = pluginHelp
		}
		cmd.Long = suggest(cmd.Long)
		cmd.Example = suggest(cmd.Example)
	})
	return pluginWriter{stderr, suggest}
}

// findCluster replaces findServer in the plugin. It never falls back to a local server: a command meant for a cluster
// must not change another CA.
func findCluster(cmd *cobra.Command, args []string) error {
	if cmd.LocalFlags().Lookup("context") != nil { // the command selects its cluster itself
		return nil
	}
	flags := cmd.Flags()
	admin := flags.Lookup("admin")
	// The policy commands have a --kubeconfig of their own, which names a source of policies and not the servers.
	ownKubeconfig := cmd.LocalFlags().Lookup("kubeconfig") != nil && flags.Changed("kubeconfig")
	if ownKubeconfig && flags.Changed("context") {
		return errors.New("--context cannot be combined with this command's --kubeconfig, which reads policies " +
			"from the file's current context; name the file in KUBECONFIG to ask the servers instead")
	}
	address := ""
	switch env := strings.TrimSpace(os.Getenv(cli.AdminEnv)); {
	case admin == nil:
		return nil
	case !needsServer(cmd, args):
		address = admin.Value.String()
	case strings.HasPrefix(env, portforward.Scheme):
		address = env
	default:
		address = portforward.Scheme
	}
	// The command uses no server, or one that is not reached through a cluster.
	if !strings.HasPrefix(address, portforward.Scheme) {
		if (address != "" || flags.Changed("config")) &&
			(flags.Changed("context") || (flags.Changed("kubeconfig") && !ownKubeconfig)) {
			return errors.New("--context and --kubeconfig select a cluster, but -c or --admin selects another server")
		}
		return nil
	}
	a, err := portforward.Parse(address)
	if err != nil {
		return err
	}
	a.Kubeconfig = cmp.Or(flags.Lookup("kubeconfig").Value.String(), a.Kubeconfig)
	a.Context = cmp.Or(flags.Lookup("context").Value.String(), a.Context)
	if a.Kubeconfig != "" || a.Context != "" {
		return flags.Set("admin", a.String()) // as if given, so that suggested commands name the same cluster
	}
	return admin.Value.Set(a.String())
}

// printsProse reports whether a command's standard output is for people. Records and exports are never rewritten.
func printsProse(cmd *cobra.Command) bool {
	name := commandName(cmd)
	if strings.HasPrefix(name, "log ") || slices.Contains([]string{"export", "compile"}, cmd.Name()) {
		return false
	}
	format := cmd.Flags().Lookup("output")
	return format == nil || format.Value.String() == "text"
}

// suggester returns a function that puts kubectl before the commands in a text that call a server. Others, such as
// `chancery agent`, run elsewhere. Rewriting the text also covers the suggestions that servers send.
func suggester(root *cobra.Command) func(string) string {
	var names []string
	walk(root, func(cmd *cobra.Command) {
		if cmd.Flags().Lookup("admin") != nil {
			names = append(names, commandName(cmd))
		}
	})
	// This matches "chancery status" at the start of a word, with or without a kubectl before it.
	command := regexp.MustCompile("(?:(^|[\\s`(])(?:kubectl )?)chancery (" + strings.Join(names, "|") + `)\b`)
	chart := strings.NewReplacer(chartRemedies...)
	return func(text string) string {
		return command.ReplaceAllString(chart.Replace(text), "${1}kubectl chancery $2")
	}
}

// chartRemedies are pairs of a phrase for hosts and what replaces it in a cluster.
var chartRemedies = []string{
	"`systemctl reload chancery-server` or ", "`helm upgrade` restarts it, and ",
	"chancery-backup.timer", "the CronJob chancery-backup",
	"add `jwt: {}` to its config", "set jwt.enabled=true in the chart",
	"the server's config has no `mesh`", "set mesh.enabled=true in the chart",
	"the server's config has no `policy`", "set policy.enabled=true in the chart",
	"the server's config has no `naming`", "set naming.enabled=true in the chart",
	"in the server's config", "in the chart's server.config",
	"in the servers' config", "in the chart's server.config",
}

// pluginWriter applies suggest to each write.
type pluginWriter struct {
	io.Writer
	suggest func(string) string
}

// Rewrite returns a text as Write would write it, for commands that wrap their lines.
func (w pluginWriter) Rewrite(text string) string { return w.suggest(text) }

func (w pluginWriter) Write(p []byte) (int, error) {
	if _, err := io.WriteString(w.Writer, w.suggest(string(p))); err != nil {
		return 0, err
	}
	return len(p), nil
}

// Unwrap lets a command find out whether its output is a terminal.
func (w pluginWriter) Unwrap() io.Writer { return w.Writer }
