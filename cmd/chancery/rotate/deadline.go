package rotate

import (
	"fmt"
	"slices"
	"time"

	"github.com/spf13/cobra"
	"google.golang.org/protobuf/types/known/durationpb"

	"github.com/chancery-project/chancery/admin/cli"
	"github.com/chancery-project/chancery/api/chanceryv1"
	"github.com/chancery-project/chancery/ca/advice"
	"github.com/chancery-project/chancery/ca/document"
	"github.com/chancery-project/chancery/health"
	"github.com/chancery-project/chancery/internal/text"
	"github.com/chancery-project/chancery/rotate/phases"
)

func deadlineCommand(c *Caller) *cobra.Command {
	var t changeFlags
	cmd := &cobra.Command{
		Use:   "deadline DURATION -c FILE|--admin ADDRESS",
		Short: "Limit how long a compromised root waits for lagging consumers", Args: cli.OneArg,
		Long: "Sets or moves the deadline of a rotation started with --reason compromised, counted from now.\n" +
			"After it, the rotation proceeds without the consumers that still lag, and names them.",
		RunE: func(cmd *cobra.Command, args []string) error {
			d, err := parseDeadline(document.ReasonCompromised, args[0])
			if err != nil {
				return fmt.Errorf("rotate deadline: %w", err)
			}
			q := &chanceryv1.ChangeRotationRequest{Change: "deadline", Deadline: d, Rotation: t.rotation}
			return c.Change(cmd, q)
		},
	}
	t.add(cmd)
	c.Add(cmd, "text or json")
	return cmd
}

func parseDeadline(reason document.Reason, value string) (*durationpb.Duration, error) {
	d, err := text.ParseDuration(value)
	if err != nil {
		return nil, fmt.Errorf("invalid deadline: %w", err)
	}
	return durationpb.New(d), phases.CheckDeadline(reason, d)
}

// exposure says how long a stolen key stays trusted, and how to shorten that.
func exposure(s *statusJSON) (l lines) {
	x := s.Rotation
	switch {
	case x.Reason != string(document.ReasonCompromised):
		return nil
	case x.Phase == string(document.PhaseRetire):
		l.add("The stolen key's root has left the bundle; only lagging consumers still trust it.")
		return l
	case x.Paused != nil:
		l.add("THE STOLEN KEY STAYS TRUSTED for as long as the rotation is paused, even past a deadline.")
	case x.TrustedUntil != nil:
		l.add("THE STOLEN KEY STAYS TRUSTED for up to %s more, until %s.", s.until(*x.TrustedUntil),
			text.Time(*x.TrustedUntil))
	default:
		l.add("THE STOLEN KEY STAYS TRUSTED until the gates pass, and no time limits that.")
	}
	switch {
	case x.ToRoot != "" && x.ToIssuer == "":
		l.add("No deadline skips the wait for an issuer under the new root. If that takes too long, run")
		l.add("`%s`.", advice.WithDeadline(advice.StolenIssuer, 2*time.Minute))
	case x.Deadline == nil:
		if t := x.AbsentUntil; t != nil && t.After(s.Time) {
			l.add("In %s, at %s, the rotation stops waiting for consumers that are disconnected or have exited.",
				s.until(*t), text.Time(*t))
		}
		l.add("To shorten that, `chancery rotate deadline 1m` proceeds without lagging consumers after a minute;")
		l.add("`chancery rotate retire --dry-run` shows who breaks if the root is removed now.")
		l = append(l, readersWarning(x)...)
	case x.Deadline.After(s.Time):
		l.add("The rotation proceeds without lagging consumers in %s, at %s.", s.until(*x.Deadline),
			text.Time(*x.Deadline))
	default:
		l.add("The deadline passed at %s; only replicas and connected agents are waited for.", text.Time(*x.Deadline))
	}
	return l
}

// waitWithoutDeadline says how long a rotation for a compromised key that has just started may wait.
func waitWithoutDeadline(s *statusJSON) (l lines) {
	x := s.Rotation
	if x.Reason != string(document.ReasonCompromised) || x.Deadline != nil {
		return nil
	}
	if t := x.TrustedUntil; t != nil {
		l.add("THE STOLEN KEY MAY STAY TRUSTED for up to %s, until %s.", s.until(*t), text.Time(*t))
	} else if estimate := x.PhaseEstimate; estimate != nil && *estimate >= 1 {
		l.add("THE STOLEN KEY MAY STAY TRUSTED for as long as a running consumer lags. Phase %s alone "+
			"may take up to %s.", x.Phase, health.Span(time.Duration(*estimate*float64(time.Second))))
	} else {
		l.add("The stolen key stays trusted for as long as a running consumer lags.")
	}
	l.add("--deadline shortens that. To set one now, run `chancery rotate deadline 2m`.")
	return append(l, readersWarning(x)...)
}

// readersWarning warns against a short deadline while the rotation waits for readers.
func readersWarning(x *rotationJSON) (l lines) {
	if slices.ContainsFunc(x.Gates, func(g gateJSON) bool { return g.Name == phases.GateReaders && !g.Passed }) {
		l.add("So short a deadline cuts off federated peers. `chancery status` prints one that suits this CA.")
	}
	return l
}

// skipped lists the gates that a finished rotation passed because of its deadline.
func skipped(x *rotationJSON) (l lines) {
	for _, o := range x.Overrides {
		if o.Actor == document.ActorDeadline {
			l.add("  After its deadline, gate %s of %s %s", o.Gate, o.Phase, o.Because)
		}
	}
	return l
}
