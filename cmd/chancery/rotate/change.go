package rotate

import (
	"context"
	"errors"
	"fmt"
	"strings"

	"github.com/spf13/cobra"

	"github.com/chancery-project/chancery/admin/cli"
	"github.com/chancery-project/chancery/api/chanceryv1"
	"github.com/chancery-project/chancery/internal/process"
)

// changes lists the subcommands whose request needs only the ID of the rotation.
var changes = []struct{ name, short, long string }{
	{"pause", "Pause the rotation",
		"Keeps the rotation in its phase until `chancery rotate resume`. Certificates are still issued and " +
			"renewed."},
	{"resume", "Resume a paused rotation",
		"Resumes a paused rotation. Gates that passed during the pause take effect at once. If failures have paused " +
			"it, those\nthat still last are accepted, and only new ones pause it again."},
	{"hurry", "Replace the remaining certificates at once",
		"Continues the rotation or migration as if it had started with --now. All gates still apply, but unless\n" +
			"rotation.readers is set, they no longer wait for programs that poll their files."},
	{"abort", "Cancel a rotation before the new root or issuer signs",
		"Cancels a rotation in phase prepare or distribute, and removes the new root or issuer.\n" +
			"In later phases, use `chancery rotate rollback`. After a restore, the new one may have signed since the\n" +
			"backup, so a restored rotation in distribute is rolled back instead."},
	{"rollback", "Return to the previous root or issuer",
		"Goes back from any phase of a planned rotation or migration, and for rotation.undoFor afterwards, a day by " +
			"default.\nA new issuer that has signed is removed with the usual gates. After a migration, this starts " +
			"the reverse one.\nAgents replace the SVIDs that have moved at once. A second rollback goes forward " +
			"again.\nIt never returns to a tainted key."},
	{"undo", "Return to the previous root, even after its rotation has finished",
		"Rotates back to the root that the last planned rotation removed, with the usual gates and as fast as --now. " +
			"That is\npossible for rotation.undoFor, a day by default. Revocations stay in force. While the root " +
			"rotation can still be\nrolled back, this is `rollback`."},
	{"commit", "Delete the previous root's keys, and give up the undo",
		"Deletes the keys that the last root rotation has kept for a rollback, before rotation.undoFor " +
			"is over."},
}

// changeFlags holds the flags of a change: the ID of the rotation, and the reason.
type changeFlags struct{ rotation, because string }

func (t *changeFlags) add(cmd *cobra.Command) {
	cmd.Flags().StringVar(&t.rotation, "rotation", "",
		"act only on the rotation with this ID (default: the current one)")
}

// ChangeCommand returns a subcommand that changes the current rotation.
func ChangeCommand(c *Caller, name, short, long string) *cobra.Command {
	var t changeFlags
	var ignore bool
	cmd := &cobra.Command{
		Use: name + " -c FILE|--admin ADDRESS", Short: short, Long: long, Args: cli.NoArgs,
		RunE: func(cmd *cobra.Command, _ []string) error {
			return c.Change(cmd, &chanceryv1.ChangeRotationRequest{
				Change: name, Rotation: t.rotation, IgnoreFailures: ignore,
			})
		},
	}
	if name == "resume" {
		cmd.Flags().BoolVar(&ignore, "ignore-failures", false, "let no later failure pause it again")
	}
	if name != "commit" {
		t.add(cmd)
	}
	c.Add(cmd, "text or json")
	return cmd
}

// migrates reports whether the command is one of `chancery trust migrate`.
func (c *Caller) migrates() bool { return "chancery "+c.name == migrate }

// checkKind returns an error if a migration command would change a plain rotation. The reverse is allowed, because a
// migration is a rotation.
func (c *Caller) checkKind(x *chanceryv1.Rotation) error {
	if c.migrates() && x != nil && x.GetToDomain() == "" {
		return fmt.Errorf(
			"no migration is in progress, but rotation %s of the %s is, in phase %s; see `chancery rotate status`",
			x.GetId(), process.Printable(x.GetKind()), process.Printable(x.GetPhase()))
	}
	return nil
}

// Change applies a change to the current rotation and prints the result. The request names the rotation's ID, so it
// cannot affect another one that starts meanwhile.
func (c *Caller) Change(cmd *cobra.Command, q *chanceryv1.ChangeRotationRequest) error {
	return c.change(cmd, q, nil)
}

// change does the work of Change, and adds notes to the output.
func (c *Caller) change(cmd *cobra.Command, q *chanceryv1.ChangeRotationRequest, notes []string) error {
	var resp *chanceryv1.RotationStatus
	action := q.GetChange()
	command := action
	if verb, nested := strings.CutSuffix(action, "-cross-certificate"); nested {
		command = "cross-certificate " + verb
	}
	err := c.Call(cmd.Context(), command, func(ctx context.Context, a chanceryv1.AdminClient) (err error) {
		if resp, err = a.GetRotation(ctx, new(chanceryv1.GetRotationRequest)); err != nil {
			return err
		}
		if err := c.checkKind(resp.GetRotation()); err != nil {
			return err
		}
		if c.migrates() && resp.GetRotation() == nil && resp.GetUndo() != nil {
			return errors.New("no migration is in progress; see `chancery rotate status`") // rollback would be an undo
		}
		if q.Rotation == "" {
			q.Rotation = resp.GetRotation().GetId() // if there is none, the server returns the error
		}
		resp, err = a.ChangeRotation(ctx, q)
		// If the same rotation no longer goes back, this rollback has reversed an earlier one.
		if r := resp.GetRotation(); action == "rollback" && r.GetId() == q.Rotation && !r.GetBack() {
			action = forward
		}
		return err
	})
	if err != nil {
		return err
	}
	resp.Notes = append(resp.Notes, notes...)
	return c.printChanged(cmd, action, resp)
}
