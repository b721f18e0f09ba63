package trust

import (
	"errors"
	"fmt"

	"github.com/spf13/cobra"

	"github.com/chancery-project/chancery/admin/cli"
	"github.com/chancery-project/chancery/api/chanceryv1"
	"github.com/chancery-project/chancery/cmd/chancery/rotate"
	"github.com/chancery-project/chancery/trust"
)

// name prefixes the names of subcommands in errors.
const name = "trust migrate"

// MigrateCommand returns `chancery trust migrate`. Dev is as in Command.
func MigrateCommand(dev string) *cobra.Command {
	cmd := cli.NewGroup(&cobra.Command{
		Use: "migrate", Short: "Move all identities to another trust domain",
		Long: "Moves all identities to another trust domain with its own root, in phases: accept (both domains are " +
			"trusted), issue\n(some identities have the new one), only (all have it), retire (the old root is " +
			"removed). Nothing restarts, no\nconnection is lost, and `rollback` goes back. See " +
			"docs/operate/migration.md.",
	})
	ask := func() *rotate.Caller { return rotate.NewCaller(name, dev) }
	cmd.AddCommand(planCommand(ask()), startCommand(ask()), rotate.IssueCommand(ask(), "migration", "the new domain"),
		rotate.OverrideCommand(ask()), ask().SkipCommand())
	cmd.AddCommand(rotate.StatusCommand(ask(),
		"Show the current migration and what it waits for",
		"Prints the phase of the current migration, what its gates wait for, and what still presents, names or allows "+
			"the old\ndomain. If none is in progress, prints the outcomes of the last migrations and rotations.\n\n"+
			"With -w it watches until the migration finishes. The exit code is then 0 if it is done or none was ever "+
			"started, 2 if\nit was aborted or rolled back, and 1 on an error or interrupt. If none is in progress, it "+
			"is that of the last one."))
	for _, c := range changes {
		cmd.AddCommand(rotate.ChangeCommand(ask(), c.name, c.short, c.long))
	}
	return cmd
}

// changes are the subcommands that change a migration and need no more than its ID.
var changes = []struct{ name, short, long string }{
	{"pause", "Pause the migration",
		"Keeps the migration in its phase until `chancery trust migrate resume`. Certificates are still " +
			"issued and renewed."},
	{"resume", "Resume a paused migration",
		"Resumes a paused migration. Gates that passed during the pause take effect at once."},
	{"abort", "Cancel a migration before the new domain is issued",
		"Cancels a migration in phase accept, and removes the new root. In later phases, use `chancery trust " +
			"migrate rollback`."},
	{"rollback", "Return to the old domain",
		"Gives all identities the old domain again, from any phase. In retire, and for rotation.undoFor after the " +
			"migration,\nit starts the reverse migration, in which the old domain gets a new root."},
}

// targetFlags holds the flags that name a migration's target.
type targetFlags struct {
	to      string
	now     bool
	newRoot rotate.NewRootFlag
	rotate.ShareFlags
}

// withTarget completes a command that passes the request of its flags to run.
func withTarget(
	c *rotate.Caller, run func(*cobra.Command, *chanceryv1.StartRotationRequest) error, cmd *cobra.Command,
) *cobra.Command {
	var w targetFlags
	cmd.RunE = func(cmd *cobra.Command, _ []string) error {
		q, err := w.request()
		if err != nil {
			return fmt.Errorf("%s %s: %w", name, cmd.Name(), err)
		}
		return run(cmd, q)
	}
	cmd.Flags().StringVar(&w.to, "to", "", "the new trust domain")
	cmd.Flags().BoolVar(&w.now, "now", false, rotate.NowUsage)
	w.newRoot.Add(cmd)
	w.ShareFlags.Add(cmd,
		"percentage of identities to move at first, by a hash of their paths (default: 100; with --namespace: "+
			"0)")
	c.Add(cmd, "text or json")
	return cmd
}

func (w *targetFlags) request() (*chanceryv1.StartRotationRequest, error) {
	to, err := trust.ParseDomain(w.to)
	switch {
	case w.to == "":
		err = errors.New("specify the new trust domain with --to")
	case err != nil:
		err = fmt.Errorf("--to: %w", err)
	}
	q := &chanceryv1.StartRotationRequest{Kind: "root", ToDomain: to.String()}
	if w.now {
		q.Reason = "now"
	}
	if err == nil {
		q.Share, q.Namespaces, err = w.Fields()
	}
	if err == nil {
		err = w.newRoot.Fill(q)
	}
	return q, err
}

func planCommand(c *rotate.Caller) *cobra.Command {
	return withTarget(c, c.Plan, &cobra.Command{
		Use:   "plan --to DOMAIN [--new-root ROOT] [--now] [--share N] [--namespace NS]... -c FILE|--admin ADDRESS",
		Short: "Show what a migration would do, and what to change first",
		Args:  cli.NoArgs,
		Long: "Prints how long a migration should take, what it waits for, and what else to change.\n" +
			"It changes nothing.",
	})
}

func startCommand(c *rotate.Caller) *cobra.Command {
	return withTarget(c, c.Start, &cobra.Command{
		Use:   "start --to DOMAIN [--new-root ROOT] [--now] [--share N] [--namespace NS]... -c FILE|--admin ADDRESS",
		Short: "Start a migration", Args: cli.NoArgs,
		Long: "Starts a migration and returns. Run `chancery trust migrate plan` first, and `chancery trust migrate " +
			"status -w` to\nwatch. By default all identities move as soon as both domains are trusted. With --share " +
			"or --namespace only some move,\nand the rest after `chancery trust migrate issue`.",
	})
}
