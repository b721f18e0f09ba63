package rotate

import (
	"errors"
	"fmt"

	"github.com/spf13/cobra"

	"github.com/chancery-project/chancery/admin/cli"
	"github.com/chancery-project/chancery/api/chanceryv1"
	"github.com/chancery-project/chancery/rotate/phases"
)

// ShareFlags select the identities that move to a new root or trust domain.
type ShareFlags struct {
	share      int
	namespaces []string
	cmd        *cobra.Command
}

// Add adds the flags. Share is the help text of --share.
func (f *ShareFlags) Add(cmd *cobra.Command, share string) {
	f.cmd = cmd
	cmd.Flags().IntVar(&f.share, "share", 0, share)
	cmd.Flags().StringArrayVar(&f.namespaces, "namespace", nil,
		"move this namespace's identities, whatever the share; may be repeated")
}

// Fields returns the flags for a request. The share is nil if none was given.
func (f *ShareFlags) Fields() (share *uint32, namespaces []string, err error) {
	if f.cmd == nil || !f.cmd.Flags().Changed("share") {
		return nil, f.namespaces, nil
	}
	if f.share < 0 || f.share > phases.All {
		return nil, nil, fmt.Errorf("--share %d is not between 0 and %d", f.share, phases.All)
	}
	return new(uint32(f.share)), f.namespaces, nil
}

// IssueCommand returns the subcommand that moves more identities. Kind is "rotation" or "migration", and to is what
// they move to.
func IssueCommand(c *Caller, kind, to string) *cobra.Command {
	var f ShareFlags
	var id string
	cmd := &cobra.Command{
		Use:   "issue --share N|--namespace NS... -c FILE|--admin ADDRESS",
		Short: "Move more identities to " + to,
		Args:  cli.NoArgs,
		Long: "Moves more identities to " + to + ", each at its next renewal, or at once after --now. The share and\n" +
			"the namespaces can only grow; use " +
			"`chancery " + c.name + " rollback` to go back.\nWith --share 100 all move, and phase issue can finish.",
		RunE: func(cmd *cobra.Command, _ []string) error {
			share, namespaces, err := f.Fields()
			if err == nil && share == nil && len(namespaces) == 0 {
				err = errors.New("specify --share N or --namespace NS")
			}
			if err != nil {
				return fmt.Errorf("%s issue: %w", c.name, err)
			}
			return c.Change(cmd, &chanceryv1.ChangeRotationRequest{
				Change: "issue", Share: share, Namespaces: namespaces, Rotation: id,
			})
		},
	}
	f.Add(cmd, "percentage of identities that get "+to+", by a hash of their paths")
	cmd.Flags().StringVar(&id, "rotation", "", "act only on the "+kind+" with this ID (default: the current one)")
	c.Add(cmd, "text or json")
	return cmd
}
