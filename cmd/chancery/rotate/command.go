package rotate

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/spf13/cobra"

	"github.com/chancery-project/chancery/api/chanceryv1"
	"github.com/chancery-project/chancery/ca/document"
	"github.com/chancery-project/chancery/cmd/chancery/adminflags"
	"github.com/chancery-project/chancery/cmd/chancery/cli"
	"github.com/chancery-project/chancery/internal/process"
	"github.com/chancery-project/chancery/server/adminapi"
)

// callTimeout bounds an admin call. A change writes to the store, and is retried after a conflict.
const callTimeout = 30 * time.Second

// Caller holds the flags of one subcommand, calls the server and prints its response.
type Caller struct {
	name   string // the parent command, such as "rotate"
	server adminflags.Flags
	format string
	phases bool // a plan shows them in full
}

// NewCaller returns a Caller for a subcommand of `chancery NAME`. dev is the admin socket of `chancery dev`.
func NewCaller(name, dev string) *Caller {
	return &Caller{name: name, server: adminflags.Flags{Dev: dev}}
}

// Add adds the flags.
func (c *Caller) Add(cmd *cobra.Command, formats string) {
	c.server.Add(cmd)
	cmd.Flags().StringVarP(&c.format, "output", "o", "text", formats)
	if cmd.Name() == "plan" {
		cmd.Flags().BoolVar(&c.phases, "phases", false, "also show each phase and every wait")
	}
}

// Call calls the server, and prefixes errors with the subcommand's name.
func (c *Caller) Call(ctx context.Context, name string, do func(context.Context, chanceryv1.AdminClient) error) error {
	if err := process.CheckFormat(c.format, "text", "json"); err != nil {
		return err
	}
	return cli.Prefix(c.name+" "+name, c.server.Call(ctx, callTimeout, do))
}

// Plan prints what a rotation would do.
func (c *Caller) Plan(cmd *cobra.Command, q *chanceryv1.StartRotationRequest) error {
	var resp *chanceryv1.PlanRotationResponse
	err := c.Call(cmd.Context(), "plan", func(ctx context.Context, a chanceryv1.AdminClient) (err error) {
		resp, err = a.PlanRotation(ctx, q)
		return err
	})
	if err != nil {
		return err
	}
	consumers := c.fetchAssurance(cmd.Context())
	if q.GetToDomain() != "" { // as their agents report once the migration has started
		consumers.OwnIDOnly = consumers.Proven
		consumers.Delivered += consumers.Proven
		consumers.Proven = 0
	}
	p := planOf(q, resp, c.listAll(cmd.Context(), resp.GetFromRoot()).Consumers)
	if p.Kind == "root" {
		p.Consumers = consumers
	}
	p.FilesAtRisk = c.filesAtRisk(cmd.Context(), q.GetReason(), resp.GetProspect())
	if c.format == "json" {
		return process.WriteJSON(cmd.OutOrStdout(), p)
	}
	l := planLines(q, &p, consumers, c.server.Again(), c.phases)
	severity, _ := verdict(q, &p, consumers)
	l[0] = cli.Paint(cmd.OutOrStdout(), severity, l[0])
	return l.print(cmd.OutOrStdout())
}

// Start starts a rotation and prints the result.
func (c *Caller) Start(cmd *cobra.Command, q *chanceryv1.StartRotationRequest) error {
	var resp *chanceryv1.RotationStatus
	err := c.Call(cmd.Context(), "start", func(ctx context.Context, a chanceryv1.AdminClient) (err error) {
		resp, err = a.StartRotation(ctx, q)
		return err
	})
	if err != nil {
		return err
	}
	return c.printChanged(cmd, "started", resp)
}

// printChanged prints the status after an action.
func (c *Caller) printChanged(cmd *cobra.Command, action string, resp *chanceryv1.RotationStatus) error {
	s := c.withConsumers(cmd.Context(), resp)
	if r := resp.GetRotation(); slices.Contains([]string{"started", "hurry", "undo", "rollback"}, action) {
		s.FilesAtRisk = c.filesAtRisk(cmd.Context(), r.GetReason(), r.GetProspect())
	}
	return printChanged(cmd.OutOrStdout(), c.format, c.server.Again(), action, s)
}

// Command returns `chancery rotate`. dev is the admin socket of `chancery dev`, which is used if no server is selected.
func Command(dev string) *cobra.Command {
	cmd := cli.NewGroup(&cobra.Command{
		Use: "rotate", Short: "Rotate the root or the issuer",
		Long: "Replaces the root and its issuer, or only the issuer, in phases: prepare, distribute, activate, " +
			"reissue, retire.\n" +
			"A phase finishes when its gates pass, that is, when servers and consumers have confirmed it. Programs " +
			"that load\n" +
			"new roots lose no connection; probes find those that do not. " +
			"docs/operate/rotation.md#gates explains each gate.",
	})
	ask := func() *Caller { return NewCaller("rotate", dev) }
	cmd.AddCommand(planCommand(ask()), startCommand(ask()), statusCommand(ask()), OverrideCommand(ask()),
		deadlineCommand(ask()), retireCommand(ask()), readmitCommand(ask()), IssueCommand(ask(), "rotation", "the new root"))
	cmd.AddCommand(crossCommand(ask), ask().SkipCommand())
	for _, c := range changes {
		cmd.AddCommand(ChangeCommand(ask(), c.name, c.short, c.long))
	}
	return cmd
}

// NowUsage is the help text of --now.
const NowUsage = "replace certificates at once, without waiting for programs that poll their files"

// rotationFlags select the kind of rotation.
type rotationFlags struct {
	root, issuer, now bool
	reason, deadline  string
	newRoot           NewRootFlag
	first             ShareFlags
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
	cmd.Flags().BoolVar(&w.now, "now", false,
		NowUsage)
	cmd.Flags().StringVar(&w.reason, "reason", "",
		"compromised: the key may be stolen, so replace everything under it as fast as possible")
	cmd.Flags().StringVar(&w.deadline, "deadline", "",
		"with --reason compromised: proceed without lagging consumers after this long, such as 2m")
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
			"watch.\n" +
			"Only one runs at a time. With --reason compromised it preempts any other, taints the old key " +
			"permanently, and\n" +
			"replaces its certificates at once. --deadline limits how long it waits for consumers that do not respond.\n" +
			"With --root, an external root can then never return. If only an issuer's key was stolen, pass --issuer and\n" +
			"--new-root, so that `chancery rotate readmit` can allow that root again later.",
	})
}

// changes lists the subcommands whose request needs only the ID of the rotation.
var changes = []struct{ name, short, long string }{
	{"pause", "Pause the rotation",
		"Keeps the rotation in its phase until `chancery rotate resume`. Certificates are still issued and " +
			"renewed."},
	{"resume", "Resume a paused rotation",
		"Resumes a paused rotation. Gates that passed during the pause take effect at once. If failures have paused " +
			"it, those\n" +
			"that still last are accepted, and only new ones pause it again."},
	{"hurry", "Replace the remaining certificates at once",
		"Continues the rotation or migration as if it had started with --now. All gates still apply, but unless\n" +
			"rotation.readers is set, they no longer wait for programs that poll their files."},
	{"abort", "Cancel a rotation before the new root or issuer signs",
		"Cancels a rotation in phase prepare or distribute, and removes the new root or issuer.\n" +
			"In later phases, use `chancery rotate rollback`. After a restore, the new one may have signed since the\n" +
			"backup, so a restored rotation in distribute is rolled back instead."},
	{"rollback", "Return to the previous root or issuer",
		"Goes back from any phase of a planned rotation or migration, and for rotation.undoFor afterwards, a day by " +
			"default.\n" +
			"A new issuer that has signed is removed with the usual gates. After a migration, this starts the reverse " +
			"one.\n" +
			"Agents replace the SVIDs that have moved at once. A second rollback goes forward again.\n" +
			"It never returns to a tainted key."},
	{"undo", "Return to the previous root, even after its rotation has finished",
		"Rotates back to the root that the last planned rotation removed, with the usual gates and as fast as " +
			"--now. That is\n" +
			"possible for rotation.undoFor, a day by default. Revocations stay in force. While the root rotation can " +
			"still be\n" +
			"rolled back, this is `rollback`."},
	{"commit", "Delete the previous root's keys, and give up the undo",
		"Deletes the keys that the last root rotation has kept for a rollback, before rotation.undoFor " +
			"is over."},
}

// target holds the flags of a change: the ID of the rotation, and the reason.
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

// checkKind returns an error if a migration command would change a plain rotation. The reverse is allowed, because a
// migration is a rotation.
func (c *Caller) checkKind(x *chanceryv1.Rotation) error {
	if "chancery "+c.name == migrate && x != nil && x.GetToDomain() == "" {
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
		if "chancery "+c.name == migrate && resp.GetRotation() == nil && resp.GetUndo() != nil {
			return errors.New("no migration is in progress; see `chancery rotate status`") // rollback would be an undo
		}
		if q.Rotation == "" {
			q.Rotation = resp.GetRotation().GetId() // if there is none, the server returns the error
		}
		resp, err = a.ChangeRotation(ctx, q)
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

func statusCommand(c *Caller) *cobra.Command {
	return StatusCommand(c, "Show the current rotation and what it waits for",
		"Prints the phase of the current rotation, the consumers that it waits for, and when it should "+
			"finish. If none\n"+
			"is in progress, prints the outcomes of the last ones.\n"+
			"\n"+
			"With -w it watches until the rotation finishes: with progress bars on a terminal, otherwise as one line "+
			"(with -o json, one\n"+
			"object) per change. The exit code is then 0 if it is done or none was ever started, 2 if it was "+
			"aborted or rolled\n"+
			"back, and 1 on an error or interrupt. If none is in progress, it is that of the last one.")
}

// StatusCommand returns the subcommand that shows the current rotation.
func StatusCommand(c *Caller, short, long string) *cobra.Command {
	var watch bool
	cmd := &cobra.Command{
		Use: "status [-w] -c FILE|--admin ADDRESS", Short: short, Long: long, Args: cli.NoArgs,
		RunE: func(cmd *cobra.Command, _ []string) error {
			if watch {
				return c.watch(cmd.Context(), cmd.OutOrStdout())
			}
			s, err := c.fullStatus(cmd.Context())
			if err != nil {
				return err
			}
			c.addClusters(cmd.Context(), &s)
			if (s.Rotation != nil && s.Rotation.Kind == "root") || lastRootRotation(&s) >= 0 {
				s.Consumers = c.fetchAssurance(cmd.Context())
			}
			return printStatus(cmd.OutOrStdout(), c.format, s)
		},
	}
	cmd.Flags().BoolVarP(&watch, "watch", "w", false, "watch until the rotation finishes")
	c.Add(cmd, "text or json (with -w, one object per line)")
	return cmd
}

func (c *Caller) status(ctx context.Context) (resp *chanceryv1.RotationStatus, err error) {
	err = c.Call(ctx, "status", func(ctx context.Context, a chanceryv1.AdminClient) (err error) {
		resp, err = a.GetRotation(ctx, new(chanceryv1.GetRotationRequest))
		return err
	})
	return resp, err
}
