package rotate

import (
	"time"

	"github.com/spf13/cobra"

	"github.com/chancery-project/chancery/api/chanceryv1"
	"github.com/chancery-project/chancery/cmd/chancery/internal/cli"
)

// crossJSON is the cross-certificate that the previous root has signed for the active one.
type crossJSON struct {
	Signer  string    `json:"signer"`
	Root    string    `json:"root"`
	Until   time.Time `json:"until"`
	Stopped bool      `json:"stopped"`
}

func crossOf(c *chanceryv1.RotationStatus_CrossCertificate) *crossJSON {
	if c == nil {
		return nil
	}
	return &crossJSON{Signer: c.GetSigner(), Root: c.GetRoot(), Until: c.GetUntil().AsTime(), Stopped: c.GetStopped()}
}

func (c *crossJSON) lines() (l lines) {
	switch {
	case c == nil:
	case c.Stopped:
		l.add("New SVIDs do not carry the cross-certificate from root %s, until `chancery rotate cross-certificate "+
			"resume`.", c.Signer)
	default:
		l.add("New SVIDs carry a cross-certificate from root %s, until the next root rotation or %s.",
			c.Signer, stamp(c.Until))
	}
	return l
}

func crossCommand(ask func() *Asker) *cobra.Command {
	cmd := &cobra.Command{
		Use: "cross-certificate", Short: "Stop or resume serving the previous root's cross-certificate",
		Args: cli.Group, RunE: cli.Help,
		Long: "After a planned root rotation, SVIDs carry a certificate of the new root that the old root has signed.\n" +
			"The next root rotation ends that. Stop it beforehand, to see whether a program still has only the old root.",
	}
	cmd.AddCommand(serveCrossCommand(ask(), "stop", "Leave the cross-certificate out of SVIDs, as a trial or for good"),
		serveCrossCommand(ask(), "resume", "Put the cross-certificate back into SVIDs"))
	return cmd
}

func serveCrossCommand(c *Asker, verb, short string) *cobra.Command {
	cmd := &cobra.Command{
		Use: verb + " -c FILE|--admin ADDRESS", Short: short, Args: cli.NoArgs,
		RunE: func(cmd *cobra.Command, _ []string) error {
			return c.Change(cmd, &chanceryv1.ChangeRotationRequest{Change: verb + "-cross-certificate"})
		},
	}
	c.Add(cmd, "text or json")
	return cmd
}
