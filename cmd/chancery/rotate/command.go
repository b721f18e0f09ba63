package rotate

import (
	"context"
	"slices"
	"time"

	"github.com/spf13/cobra"
	"google.golang.org/grpc"

	"github.com/chancery-project/chancery/admin/cli"
	"github.com/chancery-project/chancery/api/chanceryv1"
	"github.com/chancery-project/chancery/internal/process"
	"github.com/chancery-project/chancery/server/adminflags"
)

// callTimeout bounds an admin call. A change writes to the store, and is retried after a conflict.
const callTimeout = 30 * time.Second

// Caller holds the flags of one subcommand, calls the server and prints its response.
type Caller struct {
	name   string // the parent command, such as "rotate"
	server adminflags.Flags
	format string
	phases bool // --phases: a plan shows each phase and every wait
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

// call is Caller.Call for a single RPC.
func call[Q, R any](ctx context.Context, c *Caller, name string,
	method func(chanceryv1.AdminClient, context.Context, Q, ...grpc.CallOption) (R, error), q Q,
) (resp R, err error) {
	err = c.Call(ctx, name, func(ctx context.Context, a chanceryv1.AdminClient) (err error) {
		resp, err = method(a, ctx, q)
		return err
	})
	return resp, err
}

// Plan prints what a rotation would do.
func (c *Caller) Plan(cmd *cobra.Command, q *chanceryv1.StartRotationRequest) error {
	resp, err := call(cmd.Context(), c, "plan", chanceryv1.AdminClient.PlanRotation, q)
	if err != nil {
		return err
	}
	consumers := c.fetchAssurance(cmd.Context())
	// A probe proves nothing about the new IDs, so in a migration agents report those consumers as unconfirmed.
	if q.GetToDomain() != "" {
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
	resp, err := call(cmd.Context(), c, "start", chanceryv1.AdminClient.StartRotation, q)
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
			"reissue, retire.\nA phase finishes when its gates pass, that is, when servers and consumers have " +
			"confirmed it. Programs that load\nnew roots lose no connection; probes find those that do not. " +
			"docs/operate/rotation.md#gates explains each gate.",
	})
	caller := func() *Caller { return NewCaller("rotate", dev) }
	cmd.AddCommand(planCommand(caller()), startCommand(caller()), statusCommand(caller()), OverrideCommand(caller()),
		deadlineCommand(caller()), retireCommand(caller()), readmitCommand(caller()),
		IssueCommand(caller(), "rotation", "the new root"), crossCommand(caller), caller().SkipCommand())
	for _, c := range changes {
		cmd.AddCommand(ChangeCommand(caller(), c.name, c.short, c.long))
	}
	return cmd
}

func statusCommand(c *Caller) *cobra.Command {
	return StatusCommand(c, "Show the current rotation and what it waits for",
		"Prints the phase of the current rotation, the consumers that it waits for, and when it should finish. If "+
			"none\nis in progress, prints the outcomes of the last ones.\n\n"+
			"With -w it watches until the rotation finishes: with progress bars on a terminal, otherwise as one line "+
			"(with -o json, one\nobject) per change. The exit code is then 0 if it is done or none was ever started, "+
			"2 if it was aborted or rolled\n"+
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
			if changesRoot(&s) || lastRootRotation(&s) >= 0 {
				s.Consumers = c.fetchAssurance(cmd.Context())
			}
			return printStatus(cmd.OutOrStdout(), c.format, s)
		},
	}
	cmd.Flags().BoolVarP(&watch, "watch", "w", false, "watch until the rotation finishes")
	c.Add(cmd, "text or json (with -w, one object per line)")
	return cmd
}

func (c *Caller) status(ctx context.Context) (*chanceryv1.RotationStatus, error) {
	return call(ctx, c, "status", chanceryv1.AdminClient.GetRotation, new(chanceryv1.GetRotationRequest))
}
