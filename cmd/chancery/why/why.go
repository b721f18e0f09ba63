// Package why implements `chancery why`. The findings come from diagnose/why, and those of a call from mesh/meshwhy.
package why

import (
	"context"
	"errors"
	"fmt"
	"io"

	"github.com/spf13/cobra"

	"github.com/chancery-project/chancery/admin/cli"
	"github.com/chancery-project/chancery/admin/client"
	"github.com/chancery-project/chancery/diagnose/why"
	"github.com/chancery-project/chancery/server/adminflags"
)

const exitIncomplete = 2

// Command returns `chancery why`. The extensions add checks to the diagnosis of each pod and machine.
func Command(extensions []why.Extension) *cobra.Command {
	var o adminflags.Options
	var call callFlags
	var cluster, namespace string
	cmd := o.AddTo(&cobra.Command{
		Use:   "why [NAMESPACE/POD|deployment/NAME|certificate/NAME|node/NAME|MACHINE|SPIFFE-ID]",
		Short: "Explain why a pod or machine has or lacks an identity, or why a call fails",
		Args: func(cmd *cobra.Command, args []string) error {
			if call.given(cmd) && len(args) > 0 {
				return errors.New("why: give either a pod or machine, or a call with --from and --to")
			} else if call.given(cmd) {
				return nil
			}
			return cli.OneArg(cmd, args)
		},
		Example: "  chancery why shop/web-1\n  chancery why -n shop deployment/web\n  chancery why /billing\n" +
			"  chancery why -n shop certificate/web\n  chancery why --from shop/web-1 --to shop/cart:80 --path /admin",
		Long: "Asks every replica about a pod or an enrolled machine, and checks that server, agent and proxy agree\n" +
			"on its SVID, its roots and its policies. Prints a verdict, then each check, with what to do about a\n" +
			"failure. docs/operate/troubleshoot.md lists the checks.\n\n" +
			"For a Deployment or a node, checks each of its pods. For a SPIFFE ID or its path, checks the first\n" +
			"five pods and machines that hold it or are registered for it. For a Certificate of cert-manager, checks\n" +
			"its request, its Secret, its next renewal and the caBundles that are injected from it.\n\n" +
			"With --from and --to, explains a 403, a 503 or a closed connection instead: it checks the service's\n" +
			"endpoints, mTLS, secure naming and the policies.\n\n" +
			"Exit codes: 0 all checks pass, 1 there is a problem or the command failed, 2 no problem was found\n" +
			"but something could not be checked.",
		RunE: func(cmd *cobra.Command, args []string) error {
			if call.given(cmd) {
				return call.run(cmd, &o.Server, namespace, cluster, o.Format, extensions)
			}
			var report why.Report
			var err error
			if client.IsID(args[0]) {
				report, err = diagnoseIdentity(cmd.Context(), &o.Server, args[0], cluster, extensions)
			} else {
				report, err = diagnoseWorkload(cmd.Context(), &o.Server, args[0], namespace, cluster, extensions)
			}
			if err != nil {
				return fmt.Errorf("why: %w", err)
			}
			return show(cmd.OutOrStdout(), o.Format, report)
		},
	})
	call.add(cmd)
	cmd.Flags().StringVar(&cluster, "cluster", "", "cluster of the pod, if the server has several")
	cmd.Flags().StringVarP(&namespace, "namespace", "n", "", "namespace of the pod, the Deployment or the Certificate")
	return cmd
}

func diagnoseWorkload(
	ctx context.Context, server *adminflags.Flags, name, namespace, cluster string, extensions []why.Extension,
) (why.Report, error) {
	subject, err := why.SubjectOf(name, namespace, cluster)
	if err == nil {
		_, err = why.ParseSubject(subject.Name, cluster)
	}
	if err != nil {
		return why.Report{}, err
	}
	all, err := client.FindReplicas(ctx, server.Path)
	if err != nil {
		return why.Report{}, err
	}
	defer all.Close()
	return subject.Diagnose(ctx, &why.Inspector{Replicas: all, Extensions: extensions})
}

func diagnoseIdentity(
	ctx context.Context, server *adminflags.Flags, subject, cluster string, extensions []why.Extension,
) (why.Report, error) {
	if cluster != "" {
		return why.Report{}, errors.New("--cluster applies to a pod; a SPIFFE ID is looked up in all clusters")
	}
	if err := client.CheckID(subject); err != nil {
		return why.Report{}, err
	}
	all, err := client.FindReplicas(ctx, server.Path)
	if err != nil {
		return why.Report{}, err
	}
	defer all.Close()
	return (&why.Inspector{Replicas: all, Extensions: extensions}).RunIdentity(ctx, subject)
}

func show(out io.Writer, format string, report why.Report) error {
	withID := struct {
		why.Report
		ID string `json:"spiffeId,omitempty"` // as other commands spell it
	}{report, report.SPIFFEID}
	if err := cli.Print(out, format, withID, func(out io.Writer) { printReport(out, report) }); err != nil {
		return err
	}
	return exitWith(report.Verdict)
}

// exitWith returns the error that sets the exit code for a verdict.
func exitWith(v why.Verdict) error {
	switch v {
	case why.Unhealthy:
		return errors.New("why: found a problem")
	case why.Incomplete:
		return cli.Exitf(exitIncomplete, "why: the answer is incomplete")
	}
	return nil
}

func printReport(out io.Writer, r why.Report) {
	_ = cli.PrintWrapped(out, cli.Paint(out, r.Verdict, r.Summary), 0)
	fmt.Fprintln(out)
	for _, c := range r.Checks {
		status := string(c.Status)
		if c.Status == why.Problem {
			status = "PROBLEM"
		}
		cli.Row(out, cli.Paint(out, c.Status, fmt.Sprintf("%-8s", status))+fmt.Sprintf(" %-12s ", c.Name), c.Text)
		if c.Fix != "" {
			cli.Row(out, fmt.Sprintf("%-21s To do: ", ""), c.Fix)
		}
	}
}
