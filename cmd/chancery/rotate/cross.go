package rotate

import (
	"strings"
	"time"

	"github.com/spf13/cobra"

	"github.com/chancery-project/chancery/admin/cli"
	"github.com/chancery-project/chancery/api/chanceryv1"
	"github.com/chancery-project/chancery/internal/text"
)

// crossJSON is the cross-certificate that the previous root has signed for the active one.
type crossJSON struct {
	Signer  string    `json:"signer"`
	Root    string    `json:"root"`
	Until   time.Time `json:"until"`
	Stopped bool      `json:"stopped"`
}

// crossLines describes the cross-certificate of the root in use.
func crossLines(s *statusJSON) (l lines) {
	switch c := s.Cross; {
	case c == nil:
	case c.Stopped && changesRoot(s) && s.Rotation.ToRoot != c.Root: // a resume would apply to the next root
	case c.Stopped:
		l.add("New SVIDs do not carry the cross-certificate from root %s. If a program has only that root, "+
			"`chancery rotate cross-certificate resume` rescues it, but breaks java-spiffe.", c.Signer)
	default:
		l.add("New SVIDs carry a cross-certificate from root %s, until the next root rotation or %s.",
			c.Signer, text.Time(c.Until))
	}
	return l
}

// changesRoot reports whether a root rotation or a migration is in progress.
func changesRoot(s *statusJSON) bool { return s.Rotation != nil && s.Rotation.Kind == "root" }

// crossChangedLines confirms a stop or a resume. During a root rotation, the status lacks the new root's
// cross-certificate until that root signs.
func crossChangedLines(s *statusJSON, action string) (l lines) {
	switch {
	case !changesRoot(s):
		l = crossLines(s)
	case strings.HasPrefix(action, "stop"):
		l.add("New SVIDs do not carry a cross-certificate, under either root of this rotation.")
	case s.Cross != nil && !s.Cross.Stopped:
		l = crossLines(s)
	default:
		l.add("SVIDs under root %s will carry its cross-certificate, once that root signs.", s.Rotation.ToRoot)
		l.add("For a program that fails now, run `chancery rotate rollback`, and then this command again.")
		return l
	}
	l.add("Up-to-date agents apply any change now. Other clients get it at their next renewal.")
	return l
}

func crossCommand(ask func() *Caller) *cobra.Command {
	return cli.NewGroup(&cobra.Command{
		Use: "cross-certificate", Short: "Stop or resume serving the previous root's cross-certificate",
		Long: "In a planned root rotation, the old root signs a certificate of the new one. While SVIDs carry it, a\n" +
			"program that has only the old root accepts them, but java-spiffe rejects them once that root has left the\n" +
			"bundle. SVIDs carry it only after resume, or with rotation.crossSign: true, until the next root rotation.",
	}, serveCrossCommand(ask(), "stop", "Leave the cross-certificate out of SVIDs, as a trial or for good"),
		serveCrossCommand(ask(), "resume", "Add the cross-certificate to SVIDs, which breaks java-spiffe"))
}

func serveCrossCommand(c *Caller, verb, short string) *cobra.Command {
	q := &chanceryv1.ChangeRotationRequest{Change: verb + "-cross-certificate"}
	cmd := &cobra.Command{
		Use: verb + " -c FILE|--admin ADDRESS", Short: short, Args: cli.NoArgs,
		RunE: func(cmd *cobra.Command, _ []string) error { return c.Change(cmd, q) },
	}
	if verb == "stop" {
		cmd.Flags().BoolVar(&q.Confirmed, "force", false, "stop it although Linkerd proxies still trust the old root")
	}
	c.Add(cmd, "text or json")
	return cmd
}
