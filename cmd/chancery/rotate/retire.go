package rotate

import (
	"cmp"
	"errors"
	"fmt"
	"io"

	cobra "github.com/spf13/cobra"

	"github.com/chancery-project/chancery/api/chanceryv1"
	"github.com/chancery-project/chancery/ca/document"
	"github.com/chancery-project/chancery/cmd/chancery/cli"
	"github.com/chancery-project/chancery/server/adminapi"
)

func retireCommand(c *Caller) *cobra.Command {
	var t changeFlags
	var dryRun bool
	cmd := &cobra.Command{
		Use:   "retire --dry-run|--because TEXT -c FILE|--admin ADDRESS",
		Short: "Remove a compromised root now", Args: cli.NoArgs,
		Long: "Removes the old root of a rotation started with --reason compromised, without waiting for any gate.\n" +
			"It first prints who will break. With --dry-run it changes nothing.",
		RunE: func(cmd *cobra.Command, _ []string) error {
			status, err := c.fullStatus(cmd.Context())
			if err != nil {
				return err
			}
			r := status.Rotation
			if r == nil || r.Reason != adminapi.Compromised || r.Phase == string(document.PhaseRetire) {
				return errors.New("rotate retire: no compromised root is waiting to be removed; see `chancery rotate status`")
			}
			switch {
			case dryRun && c.format == "json":
				return printStatus(cmd.OutOrStdout(), c.format, status)
			case dryRun:
				return printImpact(cmd.OutOrStdout(), &status)
			}
			if err := errors.Join(printImpact(cmd.ErrOrStderr(), &status), adminapi.CheckBecause(t.because)); err != nil {
				return fmt.Errorf("rotate retire: %w", err)
			}
			return c.Change(cmd, &chanceryv1.ChangeRotationRequest{
				Change: "retire", Because: t.because, Rotation: cmp.Or(t.rotation, r.ID),
			})
		},
	}
	t.add(cmd)
	cmd.Flags().StringVar(&t.because, "because", "", "the reason, for the audit log")
	cmd.Flags().BoolVar(&dryRun, "dry-run", false, "print who would break, and change nothing")
	c.Add(cmd, "text or json")
	return cmd
}

// printImpact lists who breaks if the rotation's old root is removed now.
func printImpact(out io.Writer, s *statusJSON) error {
	var l lines
	r := s.Rotation
	l.add("Removing root %s now breaks these until they have the new root and a certificate under it:", r.FromRoot)
	for _, g := range r.Gates {
		for _, who := range waitsFor(s, &g) {
			l.add("  %s: %s", g.Name, who)
		}
	}
	switch {
	case r.Phase != string(document.PhaseReissue):
		l.add("  every other workload, for a few seconds, because certificates have not been replaced yet.")
		l.add("To spare those, use `chancery rotate deadline 1s` instead.")
	case len(l) == 1:
		l.add("  no known consumer")
	}
	return l.print(out)
}
