package rotate

import (
	"errors"
	"fmt"

	"github.com/spf13/cobra"
	"github.com/spf13/pflag"

	"github.com/chancery-project/chancery/admin/cli"
	"github.com/chancery-project/chancery/api/chanceryv1"
	"github.com/chancery-project/chancery/ca/document"
	"github.com/chancery-project/chancery/rotate/planner"
	"github.com/chancery-project/chancery/server/adminapi"
)

// NewRootFlag is the flag --new-root, with --force.
type NewRootFlag struct {
	text  string
	force bool
	flags *pflag.FlagSet
}

// Add adds the flag.
func (f *NewRootFlag) Add(cmd *cobra.Command) {
	f.flags = cmd.Flags()
	f.flags.StringVar(&f.text, "new-root", "",
		"generate, a root certificate file, or sha256:HEX of a root that the issuer files or the parent offer "+
			"(default: generate, if the server has the root's key)")
	f.flags.BoolVar(&f.force, "force", false,
		"start even if the plan says that it will break something, or if the old root's key cannot cross-sign")
}

// Fill puts the new root into a request.
func (f *NewRootFlag) Fill(q *chanceryv1.StartRotationRequest) error {
	q.Force = f.force
	return SetNewRoot(q, f.text, f.flags != nil && f.flags.Changed("new-root"))
}

// SetNewRoot puts the value of --new-root into a request. given is set if the command line has the flag.
func SetNewRoot(q *chanceryv1.StartRotationRequest, value string, given bool) error {
	if value == "" && given { // such as an unset shell variable
		return errors.New("--new-root is empty; pass generate, sha256:HEX or a certificate file")
	}
	root, err := planner.ParseNewRoot(value)
	if err != nil {
		return fmt.Errorf("--new-root: %w", err)
	}
	q.NewRoot = root.Name
	if root.Certificate != nil {
		q.NewRootCertificate = root.Certificate.Raw
	}
	return nil
}

// newRootArgument returns the flag that repeats a request's new root.
func newRootArgument(q *chanceryv1.StartRotationRequest) string {
	switch {
	case len(q.GetNewRootCertificate()) > 0:
		return " --new-root FILE"
	case q.GetNewRoot() != "":
		return " --new-root " + q.GetNewRoot()
	}
	return ""
}

// NowUsage is the help text of --now.
const NowUsage = "replace certificates at once, without waiting for programs that poll their files"

// rotationFlags select the kind of rotation.
type rotationFlags struct {
	root, issuer, now bool
	reason, deadline  string
	newRoot           NewRootFlag
	first             ShareFlags // the identities that move first
}

// withRotation completes a command that passes the request of its flags to run.
func withRotation(
	c *Caller, run func(*cobra.Command, *chanceryv1.StartRotationRequest) error, cmd *cobra.Command,
) *cobra.Command {
	var w rotationFlags
	cmd.RunE = func(cmd *cobra.Command, _ []string) error {
		q, err := w.request()
		if err != nil {
			return fmt.Errorf("rotate %s: %w", cmd.Name(), err)
		}
		return run(cmd, q)
	}
	cmd.Flags().BoolVar(&w.root, "root", false, "rotate the root and its issuer")
	cmd.Flags().BoolVar(&w.issuer, "issuer", false, "rotate the issuer under the same root")
	cmd.Flags().BoolVar(&w.now, "now", false, NowUsage)
	cmd.Flags().StringVar(&w.reason, "reason", "",
		"compromised: the key may be stolen, so replace everything under it as fast as possible")
	cmd.Flags().StringVar(&w.deadline, "deadline", "",
		"with --reason compromised: proceed without any lagging consumer after this long, such as 2m "+
			"(default: only without absent ones, after 10m)")
	w.newRoot.Add(cmd)
	w.first.Add(cmd, "with --root: percentage of identities to move at first, by a hash of their paths (default: 100; "+
		"with --namespace: 0)")
	c.Add(cmd, "text or json")
	return cmd
}

// request validates the flags and returns their request.
func (w *rotationFlags) request() (*chanceryv1.StartRotationRequest, error) {
	if w.reason == "keyCompromise" { // the word of `chancery revoke`
		w.reason = adminapi.Compromised
	}
	q := &chanceryv1.StartRotationRequest{Kind: "root", Reason: w.reason}
	switch {
	case w.root == w.issuer:
		return nil, errors.New("specify either --root (the root and its issuer) or --issuer (under the same root)")
	case w.reason != "" && w.reason != adminapi.Compromised:
		return nil, fmt.Errorf("unknown --reason %q; use %s, or omit it", w.reason, adminapi.Compromised)
	case w.issuer:
		q.Kind = "issuer"
	}
	if w.now && q.Reason == "" {
		q.Reason = string(document.ReasonNow)
	}
	if err := w.newRoot.Fill(q); err != nil {
		return nil, err
	}
	var err error
	q.Share, q.Namespaces, err = w.first.Fields()
	if err != nil || w.deadline == "" {
		return q, err
	}
	q.Deadline, err = parseDeadline(document.Reason(q.Reason), w.deadline)
	return q, err
}

func planCommand(c *Caller) *cobra.Command {
	return withRotation(c, c.Plan, &cobra.Command{
		Use: "plan --root|--issuer [--new-root ROOT] [--now] [--reason compromised [--deadline D]] " +
			"-c FILE|--admin ADDRESS",
		Short: "Show what a rotation would do, and how long it may take",
		Args:  cli.NoArgs,
		Long: "Prints a verdict, the expected time with and without --now, who is at risk, and the longest waits.\n" +
			"It changes nothing.",
	})
}

func startCommand(c *Caller) *cobra.Command {
	return withRotation(c, c.Start, &cobra.Command{
		Use: "start --root|--issuer [--new-root ROOT] [--now] [--reason compromised [--deadline D]] " +
			"-c FILE|--admin ADDRESS",
		Short: "Start a rotation", Args: cli.NoArgs,
		Long: "Starts a rotation and returns. Run `chancery rotate plan` first, and `chancery rotate status -w` to " +
			"watch.\nOnly one runs at a time. With --reason compromised it preempts any other, taints the old key " +
			"permanently, and\nreplaces its certificates at once. It then waits at most 10 minutes for consumers " +
			"that are disconnected or have\nexited. Running proxies that cannot be told to renew still hold it; " +
			"--deadline limits every wait.\n" +
			"With --root, an external root can then never return. If only an issuer's key was " +
			"stolen, pass --issuer and\n--new-root, so that `chancery rotate readmit` can allow that root again later.",
	})
}
