package rotate

import (
	"cmp"
	"errors"
	"fmt"
	"slices"
	"strings"

	"github.com/spf13/cobra"

	"github.com/chancery-project/chancery/api/chanceryv1"
	"github.com/chancery-project/chancery/ca/document"
	"github.com/chancery-project/chancery/cmd/chancery/cli"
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
			"spire or verifiers, as `chancery " + c.name + " status` shows them. Lagging consumers may reject\n" +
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
		case gate != g.Name && (gate != "" || g.Passed):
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
