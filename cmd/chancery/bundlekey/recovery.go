package bundlekey

import (
	"bytes"
	"crypto/ed25519"
	"errors"
	"fmt"
	"io/fs"
	"slices"
	"time"

	"github.com/spf13/cobra"

	"github.com/chancery-project/chancery/admin/cli"
	"github.com/chancery-project/chancery/api/adminv1"
	"github.com/chancery-project/chancery/internal/durable"
	"github.com/chancery-project/chancery/internal/infile"
	"github.com/chancery-project/chancery/internal/process"
	"github.com/chancery-project/chancery/server/adminflags"
	"github.com/chancery-project/chancery/trust/endorsement"
)

// RecoveryCommand returns `chancery recovery-key`.
func RecoveryCommand(dev string) *cobra.Command {
	return cli.NewGroup(&cobra.Command{
		Use: "recovery-key", Short: "Create and use the offline key that ends the theft of a server",
	}, createCommand(dev), signCommand())
}

func createCommand(dev string) *cobra.Command {
	cmd := &cobra.Command{
		Use: "create FILE", Short: "Write a recovery key to a file, and give its public part to the CA", Args: cli.OneArg,
		Long: "Writes a new recovery key to FILE, or uses the one that FILE holds. The servers get only its public part,\n" +
			"and pass it on to their clients. Keep FILE offline, and use it for this CA only. From then on, only this\n" +
			"key can name another one. After the restore of a backup from before the key, use the same FILE again.",
	}
	replace := cmd.Flags().String("replace", "", "file of the present recovery key, which approves the new one")
	force := cmd.Flags().Bool("force", false, "name a first key although agents follow another and will ignore it")
	return subcommand(dev, cmd, func(o *adminflags.Options, args []string) (*status, error) {
		st, err := get(cmd.Context(), o)
		if err != nil {
			return nil, err
		}
		s, err := nameRecoveryKey(st, args[0], *replace, *force)
		if err != nil {
			return nil, err
		}
		q := &adminv1.SetRecoveryKeyRequest{Statement: endorsement.History{s}.Marshal()}
		if st, err = call(cmd.Context(), o, keysClient.SetRecoveryKey, q); err != nil {
			return nil, fmt.Errorf("%w; keep %s, and run the same command again", err, args[0])
		}
		fmt.Fprintf(cmd.ErrOrStderr(), "Move %s offline: whoever has it can take over this CA's clients. "+
			"Then make a new backup.\n", args[0])
		return st, nil
	})
}

// nameRecoveryKey returns the statement that makes the key in file the CA's recovery key. If the CA has one already,
// replace must be the file of that key, which signs the statement. If file is missing, a new key is written to it,
// unless the CA would refuse the statement.
func nameRecoveryKey(st *status, file, replace string, force bool) (s endorsement.Statement, _ error) {
	history, _ := endorsement.ParseHistory(st.GetKeyHistory())
	last := history.Last()
	key, err := readRecoveryKey(file)
	missing := errors.Is(err, fs.ErrNotExist)
	if missing {
		_, key, err = ed25519.GenerateKey(nil)
	}
	if err != nil {
		return s, err
	}
	s = endorsement.Statement{Kind: endorsement.Introduce, Key: st.GetKey(), Recovery: endorsement.PublicKey(key)}
	// Agents may follow a recovery key that this state lacks, as after the restore of an old backup.
	followed := st.GetOtherRecoveryKeys()
	agentsIgnore := len(followed) > 0 && !slices.Contains(followed, endorsement.PinOf(s.Recovery))
	switch {
	case bytes.Equal(s.Recovery, last.Recovery): // the command is repeated
		if present, err := readRecoveryKey(replace); err == nil && present.Equal(key) {
			return s, fmt.Errorf("%s holds the key that is to be replaced; give the name of a new file", file)
		}
	case replace != "" && len(last.Recovery) == 0:
		return s, errors.New("this CA has no recovery key to replace; leave out --replace")
	case len(last.Recovery) == 0 && agentsIgnore && !force:
		return s, fmt.Errorf("agents follow the recovery key %s, which this state lacks, and would ignore another: "+
			"give the file of that key. If it is lost, see docs/security/stolen-server.md#the-bundle-key",
			process.Printable(followed[0]))
	case len(last.Recovery) > 0 && replace == "":
		return s, fmt.Errorf("this CA has the recovery key %s, and only that key can name another: pass its file with "+
			"--replace. If it is lost, see docs/security/stolen-server.md#the-bundle-key", endorsement.PinOf(last.Recovery))
	case replace != "":
		present, err := readRecoveryKey(replace)
		if err != nil {
			return s, err
		}
		if public := endorsement.PublicKey(present); !bytes.Equal(public, last.Recovery) {
			return s, fmt.Errorf("%s holds the recovery key %s, but this CA has %s", replace, endorsement.PinOf(public),
				endorsement.PinOf(last.Recovery))
		}
		s.Kind = endorsement.Replace
		s.Serial = endorsement.SerialAt(time.Now(), last.Serial)
		if err := s.Approve(present); err != nil {
			return s, err
		}
	}
	if missing { // before the CA learns of it
		return s, writeSecret(file, endorsement.EncodeRecoveryKey(key))
	}
	return s, nil
}

func readRecoveryKey(file string) (key ed25519.PrivateKey, _ error) {
	data, err := infile.Read(file, endorsement.MaxRecoveryFile)
	if err != nil {
		return nil, err
	}
	if key, err = endorsement.ParseRecoveryKey(data); err != nil {
		return nil, fmt.Errorf("%s: %w", file, err)
	}
	return key, nil
}

func writeSecret(file string, data []byte) error {
	err := durable.CreateNew(file, data, 0o600)
	if errors.Is(err, fs.ErrExist) {
		return fmt.Errorf("%s already exists; choose another file name", file)
	}
	return err
}

func signCommand() *cobra.Command {
	cmd := &cobra.Command{
		Use: "sign FILE --ticket OUT", Short: "Sign the ticket for `chancery state recover`, offline", Args: cli.OneArg,
		Long: "Generates a new bundle key, and approves it with the recovery key in FILE. The ticket holds both, so keep\n" +
			"it secret, and delete it after the recovery. This command needs no server, so FILE can stay offline.",
	}
	out := cmd.Flags().String("ticket", "", "file to create")
	after := cmd.Flags().Uint64("after", 0, "number that 'chancery state recover' asks for if a clock was wrong")
	cmd.RunE = func(cmd *cobra.Command, args []string) error {
		if *out == "" {
			return errors.New("recovery-key sign: no file for the ticket specified; use --ticket OUT")
		}
		key, err := readRecoveryKey(args[0])
		var t *endorsement.Ticket
		if err == nil {
			t, err = endorsement.NewTicket(key, endorsement.SerialAt(time.Now(), *after))
		}
		if err == nil {
			err = writeSecret(*out, t.Encode())
		}
		if err != nil {
			return fmt.Errorf("recovery-key sign: %w", err)
		}
		fmt.Fprintf(cmd.OutOrStdout(), "Wrote %s. With it, recovery key %s replaces the bundle key by %s.\n", *out,
			endorsement.PinOf(t.Statement.By), endorsement.PinOf(t.Statement.Key))
		return nil
	}
	return cmd
}
