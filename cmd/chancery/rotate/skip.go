package rotate

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"

	"github.com/spf13/cobra"

	"github.com/chancery-project/chancery/admin/cli"
	"github.com/chancery-project/chancery/api/chanceryv1"
	"github.com/chancery-project/chancery/ca/document/wait"
	"github.com/chancery-project/chancery/internal/text"
	"github.com/chancery-project/chancery/rotate/forecast"
	"github.com/chancery-project/chancery/rotate/phases"
	"github.com/chancery-project/chancery/server/adminapi"
	"github.com/chancery-project/chancery/trust"
)

// SkipCommand returns the subcommand that stops the wait for some consumers.
func (c *Caller) SkipCommand() *cobra.Command {
	var t changeFlags
	var exited bool
	var identity string
	cmd := &cobra.Command{
		Use: "skip --consumer ID|--id ID|--node NAME|--machine NAME|--certificate NAME|--exited --because TEXT " +
			"-c FILE|--admin ADDRESS",
		Short: "Stop waiting for some consumers, a node, a machine or a Secret", Args: cli.NoArgs,
		Long: "Stops the wait for the named consumers in all remaining phases. The gates keep protecting all others.\n" +
			"A skipped consumer " + wait.SkipRisk + ".\n" +
			"`chancery " + c.name + " status` prints this command for each consumer. The audit log records it.",
		RunE: func(cmd *cobra.Command, _ []string) error {
			var all []wait.Skip
			if exited {
				all = append(all, wait.Exited)
			}
			for _, flag := range []string{"consumer", "node", "machine", "certificate"} {
				if name, _ := cmd.Flags().GetString(flag); name != "" {
					all = append(all, wait.Skip(flag+" "+name))
				}
			}
			if id, err := trust.ParseID(identity); err == nil {
				identity = id.Path()
			}
			if identity != "" {
				all = append(all, wait.Identity(identity))
			}
			err := adminapi.CheckBecause(t.because)
			if len(all) != 1 {
				err = errors.New("specify one of --consumer ID, --id ID, --node NAME, --machine NAME, --certificate NAME " +
					"and --exited")
			}
			if identity != "" && !wait.Identity(identity).Valid() {
				err = fmt.Errorf("--id %.100q is neither a SPIFFE ID nor a path such as /job", identity)
			}
			if err != nil {
				return fmt.Errorf("%s skip: %w", c.name, err)
			}
			notes, err := c.previewSkip(cmd.Context(), all[0])
			if err != nil {
				return err
			}
			return c.change(cmd, &chanceryv1.ChangeRotationRequest{
				Change: "skip", Skip: string(all[0]), Because: t.because, Rotation: t.rotation,
			}, notes)
		},
	}
	t.add(cmd)
	cmd.Flags().String("consumer", "", "the consumer with this ID, as the status prints it")
	cmd.Flags().StringVar(&identity, "id", "",
		"the disconnected consumers of this SPIFFE ID or path, and those that disconnect later")
	cmd.Flags().String("node", "", "everything on this Kubernetes node: NAME, or CLUSTER/NAME")
	cmd.Flags().String("machine", "", "everything on this machine")
	cmd.Flags().String("certificate", "",
		"the Secret of this cert-manager Certificate: NAMESPACE/NAME, or NAMESPACE for all in it")
	cmd.Flags().BoolVar(&exited, "exited", false, "the programs that have exited, and those that exit later")
	cmd.Flags().StringVar(&t.because, "because", "", "the reason, for the audit log")
	c.Add(cmd, "text or json")
	return cmd
}

// previewSkip returns notes that name the consumers that a skip matches now, or say why that list may be incomplete.
func (c *Caller) previewSkip(ctx context.Context, skip wait.Skip) (notes []string, _ error) {
	s, err := c.fullStatus(ctx)
	if err != nil || s.Rotation == nil {
		return nil, err
	}
	var names []string
	for _, l := range slices.Concat(s.listed.Now, s.listed.Later) {
		// --id matches only a consumer that has disconnected from an agent which is itself still connected.
		hasLeft := l.GetConnected() && l.GetEnds() == wait.ByExpiry
		ofIdentity := hasLeft && wait.IdentityOf(l.GetWorkload()) == skip
		ofPlace := slices.Contains(wait.Covering(l.Consumer, l.Node, l.Machine), skip)
		if ofIdentity || ofPlace || l.GetSkip() == string(skip) {
			names = append(names, forecast.Who(l))
		}
	}
	for _, w := range s.Rotation.Waits {
		// The wait for a Secret has its skip as its subject.
		ofSecret := w.Gate == phases.GateSecrets && (w.Who == string(skip) || strings.HasPrefix(w.Who, string(skip)+"/"))
		if ofSecret || (w.Row == nil && wait.Consumer(w.Consumer) == skip) {
			names = append(names, w.Who)
		}
	}
	if len(names) == 0 && s.listed.Foreseen {
		notes = append(notes, "the skip matches no consumer yet. It is stored, and applies to those that match later")
	}
	for _, name := range text.First(slices.Compact(slices.Sorted(slices.Values(names))), maxDelivered) {
		notes = append(notes, "skipped: "+name)
	}
	if !s.listed.Foreseen {
		notes = append(notes, "not every replica has listed its consumers, so the skip may match more")
	}
	return notes, nil
}
