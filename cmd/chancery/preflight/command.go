// Package preflight implements `chancery preflight`, which checks a cluster before the Helm chart is installed.
package preflight

import (
	"cmp"
	"context"
	"fmt"
	"io"
	"strings"
	"unicode"

	"github.com/spf13/cobra"

	"github.com/chancery-project/chancery/admin/cli"
	"github.com/chancery-project/chancery/deploy/bootstrap"
	"github.com/chancery-project/chancery/deploy/preflight"
	"github.com/chancery-project/chancery/internal/process"
	"github.com/chancery-project/chancery/kube/dependents"
)

// Command returns `chancery preflight`.
func Command(extensions bootstrap.Extensions) *cobra.Command {
	var kubeconfig, kubeContext, format string
	install := preflight.Install{CheckConfigs: func(ctx context.Context, plan *dependents.Plan) error {
		return bootstrap.CheckConfigs(ctx, plan, nil, extensions)
	}}
	var values preflight.Sources
	cmd := &cobra.Command{
		Use: "preflight", Short: "Check a Kubernetes cluster before installing the chart", Args: cli.NoArgs,
		Long: "Names what would fail in an install or upgrade of the chart, and the value that fixes it.\n" +
			"Pass the same -n, -f and --set as to Helm. It changes nothing: it reads, makes dry runs, and requests\n" +
			"a ten-minute token that no service accepts. It does not read the sealing key.\n\n" +
			"Exit codes: 0 all checks passed, 2 warnings or checks that could not be made, 3 a check failed, 1 the\n" +
			"command failed (for example, invalid values or an unreachable cluster).",
		Example: "  chancery preflight -f values.yaml --set server.storage.className=gp3",
		RunE: func(cmd *cobra.Command, _ []string) (err error) {
			values.Stdin = cmd.InOrStdin()
			install.Values, err = values.Load()
			if err != nil {
				return err
			}
			if err := install.Check(); err != nil {
				return err
			}
			cluster, err := preflight.Connect(kubeconfig, kubeContext)
			if err != nil {
				return err
			}
			results, err := preflight.Run(cmd.Context(), cluster, install)
			if err != nil {
				return err
			}
			return show(cmd.OutOrStdout(), format, cluster.Host, results)
		},
	}
	flags := cmd.Flags()
	flags.StringVar(&kubeconfig, "kubeconfig", "", "kubeconfig file (default: $KUBECONFIG, else ~/.kube/config)")
	flags.StringVar(&kubeContext, "context", "", "context of the kubeconfig (default: the current one)")
	flags.StringVar(&kubeContext, "kube-context", "", "Helm's name for --context")
	flags.StringVarP(&install.Namespace, "namespace", "n", "chancery", "namespace of the release")
	flags.StringVar(&install.Release, "release", "chancery", "name of the release")
	flags.StringSliceVarP(&values.Files, "values", "f", nil,
		"file with chart values, or - for standard input; can be repeated")
	flags.StringArrayVar(&values.Set, "set", nil, "chart values as KEY=VALUE,KEY=VALUE; can be repeated")
	flags.StringArrayVar(&values.SetString, "set-string", nil, "like --set, for values that are always strings")
	cli.AddFormat(cmd, &format)
	return cmd
}

// show prints the results, and returns the error with their exit code.
func show(out io.Writer, format, host string, results []preflight.Result) error {
	count := map[preflight.Status]int{}
	for _, r := range results {
		count[r.Status]++
	}
	summary := fmt.Sprintf("preflight: %d failed, %d with a warning, %d could not be checked",
		count[preflight.Failed], count[preflight.Warning], count[preflight.Unknown])
	var verdict error
	if count[preflight.Failed] > 0 {
		verdict = cli.Exitf(3, "%s", summary)
	} else if count[preflight.Warning]+count[preflight.Unknown] > 0 {
		verdict = cli.Exitf(2, "%s", summary)
	}
	if format == "json" {
		return cmp.Or(process.WriteJSON(out, struct {
			Cluster string             `json:"cluster"`
			Passed  bool               `json:"passed"`
			Results []preflight.Result `json:"results"`
		}{host, verdict == nil, results}), verdict)
	}
	fmt.Fprintf(out, "Cluster %s\n\n", host)
	for _, r := range results {
		status := cli.Paint(out, r.Status, fmt.Sprintf("%-8s", r.Status))
		cli.Row(out, fmt.Sprintf("%s %-15s ", status, r.Check), oneLine(r.Message))
		if r.Fix != "" {
			cli.Row(out, fmt.Sprintf("%24s fix: ", ""), oneLine(r.Fix))
		}
	}
	if verdict == nil {
		fmt.Fprintln(out, "\n"+cli.Paint(out, preflight.Passed, "No problems found.")+" After installing, run `helm test`.")
	}
	return verdict
}

// oneLine removes the line breaks and control characters that a webhook's message or an annotation may have.
func oneLine(s string) string {
	return strings.Join(strings.FieldsFunc(s, func(r rune) bool { return r == ' ' || unicode.IsControl(r) }), " ")
}
