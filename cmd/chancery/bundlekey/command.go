// Package bundlekey implements `chancery bundle-key` and `chancery recovery-key`. The bundle key signs the CA's trust
// bundles, and clients pin it by its fingerprint (its pin). The recovery key is kept offline, and can replace a stolen
// bundle key.
package bundlekey

import (
	"cmp"
	"context"
	"fmt"
	"io"
	"slices"
	"time"

	"github.com/spf13/cobra"
	"google.golang.org/grpc"

	"github.com/chancery-project/chancery/admin/cli"
	"github.com/chancery-project/chancery/api/adminv1"
	"github.com/chancery-project/chancery/internal/clock"
	"github.com/chancery-project/chancery/internal/process"
	"github.com/chancery-project/chancery/internal/text"
	"github.com/chancery-project/chancery/server/adminflags"
	"github.com/chancery-project/chancery/trust/endorsement"
)

const callTimeout = time.Minute

type (
	keysClient = adminv1.BundleKeysClient
	status     = adminv1.BundleKeysStatus
)

// subcommand completes a command that calls a server, and prints the status that run returns.
func subcommand(dev string, cmd *cobra.Command,
	run func(*adminflags.Options, []string) (*status, error)) *cobra.Command {
	o := &adminflags.Options{Server: adminflags.Flags{Dev: dev}}
	cmd.RunE = func(cmd *cobra.Command, args []string) error {
		st, err := run(o, args)
		if err != nil {
			return fmt.Errorf("%s %s: %w", cmd.Parent().Name(), cmd.Name(), err)
		}
		return summarize(st).print(cmd.OutOrStdout(), o.Format)
	}
	return o.AddTo(cmd)
}

func call[Q any](
	ctx context.Context, o *adminflags.Options,
	method func(keysClient, context.Context, Q, ...grpc.CallOption) (*status, error), q Q,
) (*status, error) {
	return cli.Call(ctx, o.Server.Path, callTimeout, adminv1.NewBundleKeysClient, method, q)
}

func get(ctx context.Context, o *adminflags.Options) (*status, error) {
	return call(ctx, o, keysClient.GetBundleKeys, new(adminv1.GetBundleKeysRequest))
}

// Command returns `chancery bundle-key`. dev is the admin socket of `chancery dev`.
func Command(dev string) *cobra.Command {
	cmd := cli.NewGroup(&cobra.Command{Use: "bundle-key", Short: "Show and rotate the key that clients pin"})
	show := &cobra.Command{Use: "show", Short: "Show the bundle key, the recovery key and a rotation", Args: cli.NoArgs}
	abort := &cobra.Command{Use: "abort", Short: "End a rotation of the bundle key that is waiting", Args: cli.NoArgs}
	cmd.AddCommand(
		subcommand(dev, show, func(o *adminflags.Options, _ []string) (*status, error) { return get(show.Context(), o) }),
		rotateCommand(dev),
		subcommand(dev, abort, func(o *adminflags.Options, _ []string) (*status, error) {
			st, err := call(abort.Context(), o, keysClient.AbortBundleKeyRotation, new(adminv1.AbortBundleKeyRotationRequest))
			if err == nil {
				fmt.Fprintln(abort.ErrOrStderr(), "The rotation is aborted.")
			}
			return st, err
		}))
	return cmd
}

func rotateCommand(dev string) *cobra.Command {
	cmd := &cobra.Command{
		Use: "rotate", Short: "Replace the bundle key with a successor that clients follow", Args: cli.NoArgs,
		Long: "Creates the next bundle key, in the key store if one is configured. The servers change to it once every\n" +
			"replica can sign with it. Existing pins keep working.\n" +
			"The old key names its successor, so this does not end a theft; see `chancery state recover`.",
	}
	wait := cmd.Flags().Bool("wait", false, "return only when the new key is in use")
	return subcommand(dev, cmd, func(o *adminflags.Options, _ []string) (*status, error) {
		st, err := call(cmd.Context(), o, keysClient.RotateBundleKey, new(adminv1.RotateBundleKeyRequest))
		if err != nil {
			return nil, err
		}
		if !*wait {
			fmt.Fprintln(cmd.ErrOrStderr(), "Once the new key is in use, make a new backup: clients reject the key of earlier ones.")
			return st, nil
		}
		return await(cmd.Context(), o, st, cmd.ErrOrStderr())
	})
}

// await returns once the next key of st is active. It prints what the rotation waits for, whenever that changes.
func await(ctx context.Context, o *adminflags.Options, st *status, progress io.Writer) (_ *status, err error) {
	var shown []string
	pin := st.GetNextPin()
	for pin != "" && st.GetNextPin() == pin {
		if !clock.Sleep(ctx, time.Second) {
			return nil, fmt.Errorf("stopped waiting; the rotation goes on, as `chancery bundle-key show` shows: %w", ctx.Err())
		}
		if st, err = get(ctx, o); err != nil {
			return nil, err
		}
		for _, line := range st.GetWaiting() {
			if !slices.Contains(shown, line) {
				fmt.Fprintf(progress, "Waiting: %s\n", process.Printable(line))
			}
		}
		shown = st.GetWaiting()
	}
	// The key is no longer the next one. Unless it is or was the active key, its rotation was aborted.
	if s := summarize(st); pin != "" && s.Pin != pin && !slices.Contains(s.EarlierPins, pin) {
		return nil, fmt.Errorf("the rotation to key %s was aborted", pin)
	}
	if pin != "" {
		fmt.Fprintln(progress, "The new key is in use. Make a new backup: clients reject the key of earlier ones.")
	}
	return st, nil
}

// summary is the output of all these commands.
type summary struct {
	Pin         string    `json:"pin"`
	Created     time.Time `json:"created"`
	KeyRef      string    `json:"keyRef,omitempty"`
	EarlierPins []string  `json:"earlierPins"`
	RecoveryKey string    `json:"recoveryKey,omitempty"`
	NextPin     string    `json:"nextPin,omitempty"`
	Waiting     []string  `json:"waiting,omitempty"`
	// OtherRecoveryKeys are those that the agents of the answering replica follow instead of RecoveryKey.
	OtherRecoveryKeys []string `json:"otherRecoveryKeys,omitempty"`
}

func summarize(st *status) summary {
	s := summary{
		Created: st.GetCreated().AsTime(), KeyRef: st.GetKeyRef(), NextPin: st.GetNextPin(), Waiting: st.GetWaiting(),
		OtherRecoveryKeys: st.GetOtherRecoveryKeys(),
	}
	if len(st.GetKey()) > 0 {
		s.Pin = endorsement.PinOf(st.GetKey())
	}
	history, _ := endorsement.ParseHistory(st.GetKeyHistory())
	s.EarlierPins = slices.DeleteFunc(append([]string{}, history.Pins()...), func(pin string) bool { return pin == s.Pin })
	if key := history.Last().Recovery; len(key) > 0 {
		s.RecoveryKey = endorsement.PinOf(key)
	}
	return s
}

func (s summary) print(out io.Writer, format string) error {
	if format == "json" {
		return process.WriteJSON(out, s)
	}
	row := func(name string, values ...string) {
		for _, value := range values {
			fmt.Fprintf(out, "%-14s%s\n", name, process.Printable(value))
			name = ""
		}
	}
	place := "sealed in the state"
	if s.KeyRef != "" {
		place = "in the key store as " + s.KeyRef
	}
	if s.Pin == "" {
		row("bundle key", "none yet")
	} else {
		row("bundle key", fmt.Sprintf("%s, created %s, %s", s.Pin, text.Time(s.Created), place))
	}
	row("earlier pins", s.EarlierPins...)
	if len(s.OtherRecoveryKeys) == 0 {
		row("recovery key", cmp.Or(s.RecoveryKey, "none; create one with `chancery recovery-key create FILE`"))
	} else {
		row("recovery key", cmp.Or(s.RecoveryKey, "none")+", but agents follow another; see `chancery status`")
		row("agents follow", s.OtherRecoveryKeys...)
	}
	if s.NextPin != "" {
		row("next key", s.NextPin+", not in use yet")
		row("waiting", s.Waiting...)
	}
	return nil
}
