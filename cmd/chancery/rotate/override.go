package rotate

import (
	"cmp"
	"errors"
	"fmt"
	"io"
	"slices"
	"strings"

	"github.com/spf13/cobra"

	"github.com/chancery-project/chancery/admin/cli"
	"github.com/chancery-project/chancery/api/chanceryv1"
	"github.com/chancery-project/chancery/ca/document"
	"github.com/chancery-project/chancery/internal/process"
	"github.com/chancery-project/chancery/rotate/phases"
	"github.com/chancery-project/chancery/server/adminapi"
)

// OverrideCommand returns the subcommand that passes a gate without its evidence.
func OverrideCommand(c *Caller) *cobra.Command {
	var t changeFlags
	var dryRun bool
	cmd := &cobra.Command{
		Use:   "override GATE --dry-run|--because TEXT -c FILE|--admin ADDRESS",
		Short: "Pass a gate without its evidence",
		Args: func(cmd *cobra.Command, args []string) error {
			if dryRun && len(args) == 0 {
				return nil
			}
			return cli.OneArg(cmd, args)
		},
		Long: "Passes a gate of the current phase: replicas, restarts, consumers, readers, stragglers, issuers,\n" +
			"secrets, spire or verifiers, as `chancery " + c.name + " status` shows them. Lagging consumers may reject\n" +
			"peers, or be rejected. It applies to this phase only, and is recorded with its reason in the\n" +
			"audit log and the authority document.\n" +
			"With --dry-run it names who would break, for GATE or for every waiting gate, and changes nothing.",
		RunE: func(cmd *cobra.Command, args []string) error {
			if dryRun {
				return c.previewOverride(cmd, t.rotation, strings.Join(args, ""))
			}
			if err := adminapi.CheckBecause(t.because); err != nil {
				return fmt.Errorf("%s override: %w", c.name, err)
			}
			return c.Change(cmd, &chanceryv1.ChangeRotationRequest{
				Change: "override", Gate: args[0], Because: t.because, Rotation: t.rotation,
			})
		},
	}
	t.add(cmd)
	cmd.Flags().StringVar(&t.because, "because", "", "the reason, for the audit log")
	cmd.Flags().BoolVar(&dryRun, "dry-run", false, "print who would break, and change nothing")
	c.Add(cmd, "text or json")
	return cmd
}

// previewOverride is the dry run of an override. gate is empty for all gates that wait.
func (c *Caller) previewOverride(cmd *cobra.Command, rotation, gate string) error {
	s, err := c.fullStatus(cmd.Context())
	if err != nil {
		return err
	}
	impact, err := overrideImpact(&s, rotation, gate)
	if err != nil {
		return fmt.Errorf("%s override: %w", c.name, err)
	}
	if c.format == "json" {
		return process.WriteJSON(cmd.OutOrStdout(), s)
	}
	return impact.print(cmd.OutOrStdout())
}

// overrideImpact lists who breaks if a gate is overridden; without a name, if every waiting gate is.
func overrideImpact(s *statusJSON, rotation, gate string) (l lines, _ error) {
	x := s.Rotation
	switch {
	case x == nil:
		return nil, errors.New("no rotation or migration is in progress")
	case cmp.Or(rotation, x.ID) != x.ID:
		return nil, fmt.Errorf("rotation %.40q is not in progress; the current one is %s", rotation, x.ID)
	}
	var names []string
	for i := range x.Gates {
		g := &x.Gates[i]
		names = append(names, g.Name)
		switch risk := phases.Risk(document.Phase(x.Phase), g.Name); {
		case gate != g.Name && (gate != "" || g.Passed): // not asked for
		case risk == "" && gate != "":
			return nil, fmt.Errorf("gate %q of phase %s cannot be overridden", gate, process.Printable(x.Phase))
		case risk == "":
			l.add("Gate %q of phase %s cannot be overridden.", g.Name, x.Phase)
		case g.Passed:
			l.add("Gate %q of phase %s has passed; an override would break nothing now.", g.Name, x.Phase)
		default:
			l.add("If gate %q of phase %s is overridden, %s. It waits for:", g.Name, x.Phase, risk)
			for _, who := range waitsFor(s, g) {
				l.add("  - %s", who)
			}
		}
	}
	if gate != "" && !slices.Contains(names, gate) {
		return nil, fmt.Errorf("phase %s has no gate %.40q; it has %s", process.Printable(x.Phase), gate,
			process.Printable(cmp.Or(strings.Join(names, ", "), "none")))
	}
	if len(l) == 0 {
		l.add("No gate of phase %s is waiting.", x.Phase)
	}
	l.add("Nothing has been changed.")
	return l, nil
}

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
	case len(l) == 1: // only the heading
		l.add("  no known consumer")
	}
	return l.print(out)
}
