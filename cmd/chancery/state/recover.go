package state

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"path/filepath"
	"strings"
	"time"

	"github.com/spf13/cobra"

	"github.com/chancery-project/chancery/admin/cli"
	"github.com/chancery-project/chancery/ca/backup"
	"github.com/chancery-project/chancery/ca/document"
	"github.com/chancery-project/chancery/ca/keys"
	"github.com/chancery-project/chancery/ca/store"
	"github.com/chancery-project/chancery/internal/durable"
	"github.com/chancery-project/chancery/internal/infile"
	"github.com/chancery-project/chancery/internal/sys"
	"github.com/chancery-project/chancery/internal/text"
	"github.com/chancery-project/chancery/server"
	"github.com/chancery-project/chancery/trust/endorsement"
)

// maxKeyFile limits a sealing key file.
const maxKeyFile = 64 << 10

func recoverCommand(extensions []server.Extension) *cobra.Command {
	var file, since, ticket string
	var ask options
	var theft backup.Theft
	cmd := &cobra.Command{
		Use:   "recover -c FILE --since TIME [--ticket FILE] --as NAME --confirm TRUST-DOMAIN",
		Short: "Replace the keys of a CA whose server was stolen", Args: cli.NoArgs,
		Long: "Replaces the sealing key, the bundle key, the JWT keys and the issuance logs, and taints the root and the\n" +
			"issuer. It ends admin certificates and unused join tokens. Machines, registrations and revocations stay.\n" +
			"With a ticket from `chancery recovery-key sign`, clients follow by themselves. Without one, each needs\n" +
			"the new pin.\n\n" +
			"First end the thief's access to the store, the key store and the parent, and stop all servers.\n" +
			"docs/security/stolen-server.md has the full procedure.",
		RunE: func(cmd *cobra.Command, _ []string) error {
			s, err := server.Load(file, extensions)
			if err != nil {
				return err
			}
			err = readTheft(&theft, since, ticket)
			if err == nil {
				r := recovering{restoring: &restoring{settings: s, options: ask}}
				if cmd.Flags().Changed("config") {
					r.again = " -c " + cli.Quote(file)
				}
				err = r.run(cmd.Context(), theft, cmd.OutOrStdout())
			}
			return cli.Prefix("state recover", err)
		},
	}
	f := cmd.Flags()
	f.StringVarP(&file, "config", "c", "", "config file of the server (YAML)")
	f.StringVar(&since, "since", "", "earliest time of the theft: RFC 3339, a date, or a duration ago such as 2h or 7d")
	f.StringVar(&ticket, "ticket", "", "file from 'chancery recovery-key sign'")
	f.BoolVar(&theft.Force, "force", false, "proceed although the ticket, or its lack, does not fit the state's recovery key")
	f.StringVar(&ask.as, "as", "", "name of the administrator, for the audit log")
	f.StringVar(&ask.confirm, "confirm", "", "trust domain name, to confirm the recovery")
	f.StringSliceVar(&ask.stopped, "stopped", nil, "name of a replica that was seen recently but is known to be stopped")
	f.BoolVar(&ask.dryRun, "dry-run", false, "only print what would happen")
	cli.AddFormat(cmd, &ask.format)
	return cmd
}

// readTheft sets the time and the ticket of a theft from --since and --ticket.
func readTheft(t *backup.Theft, since, ticket string) (err error) {
	if since == "" {
		return errors.New("--since TIME is required: the earliest time at which the server may have been stolen. " +
			"With all servers stopped, run `chancery state recover -c FILE --since TIME --ticket TICKET --as NAME " +
			"--confirm TRUST-DOMAIN`. The ticket comes from `chancery recovery-key sign`; omit it without a recovery " +
			"key")
	}
	t.Since, err = text.TimeOrAgo("--since", since, time.Now())
	if err != nil || ticket == "" {
		return err
	}
	data, err := infile.Read(ticket, endorsement.MaxRecoveryFile)
	if err == nil {
		t.Ticket, err = endorsement.ParseTicket(data)
	}
	if err != nil {
		return fmt.Errorf("--ticket %s: %w", ticket, err)
	}
	return nil
}

// recovering is a run of `state recover`.
type recovering struct {
	*restoring
	again string // the flag that names the config in a suggested command, with a leading space; may be empty
}

// run replaces the state and the sealing key. The new key is on disk before the state needs it, and takes the
// old one's place last, so a crash loses nothing.
func (r recovering) run(ctx context.Context, t backup.Theft, out io.Writer) error {
	s := r.settings
	if err := r.options.check(s.TrustDomain); err != nil {
		return err
	}
	keyFile, err := filepath.EvalSymlinks(s.State.SealingKey)
	if errors.Is(err, fs.ErrNotExist) {
		return fmt.Errorf("%s is missing; on a new host, put the sealing key from your backup there, with mode 0600, "+
			"and repeat this command", s.State.SealingKey)
	} else if err != nil {
		return fmt.Errorf("reading the sealing key: %w", err)
	}
	sys.KeepOwner(s.State.Dir, keyFile)
	resumed, err := r.finishInterrupted(ctx, keyFile)
	if err != nil {
		return err
	}
	defer r.close()
	if err := r.openStolen(ctx, &t); err != nil {
		return err
	}
	done := fmt.Sprintf("Recovered. Copy the new %s to every server, back it up, and start the servers.", s.State.SealingKey)
	if resumed { // as text in any format, because the old pins are unknown now
		fmt.Fprintf(out, "%s\n%s\n", done, strings.Join(t.Resumed(r.inline), "\n"))
		return s.Storage.WriteRoots(r.inline)
	}
	next, report, err := backup.Recover(r.inline, r.version, t)
	if err != nil {
		return err
	}
	if r.options.dryRun && t.Ticket == nil {
		report.Pin = "" // the real run generates another key
	}
	lines := append([]string{"Nothing was changed (--dry-run). The recovery would report:"}, report.Lines()...)
	if !r.options.dryRun {
		detail := fmt.Sprintf("state recover from a theft since %s, as version %d with the bundle key %s",
			text.Time(t.Since), next.Version, next.Of(t.Domain).BundleKey.Pin())
		write := func() error { return r.writeRecovered(ctx, next, t, keyFile) }
		if err := r.audited(ctx, t.By.Actor, "RecoverState", detail, write); err != nil {
			return err
		}
		lines[0] = done
	}
	return cli.Printf(out, r.options.format, report, "%s\n", strings.Join(lines, "\n"))
}

// openStolen reads the state, and completes t. It fails while servers use the store, except in a dry run.
func (r recovering) openStolen(ctx context.Context, t *backup.Theft) (err error) {
	s := r.settings
	r.sealer, err = keys.LoadSealer(s.State.SealingKey)
	if err != nil {
		return err
	}
	stolen, err := infile.Read(s.State.SealingKey, maxKeyFile)
	if err != nil {
		return err
	}
	remedy := fmt.Sprintf("to restore an export from before the theft, run `chancery state import BACKUP --as %s "+
		"--confirm %s%s`, and then repeat this command", cli.Quote(cmp.Or(r.options.as, "NAME")), s.TrustDomain, r.again)
	switch err := r.openStore(ctx); {
	case err != nil:
		return err
	case r.current == nil:
		return fmt.Errorf("%s has no state; %s", s.Storage.Store(), remedy)
	case r.damaged != nil:
		return fmt.Errorf("%w; %s", r.damaged, remedy)
	}
	s.Storage.InLine(r.current)
	now := time.Now().UTC().Truncate(time.Second)
	t.Domain = s.Storage.Domain()
	t.By = document.Import{Time: now, Actor: r.options.actor(), Exported: now}
	t.Secrets = s.Sources.ExternalSecrets()
	t.StolenKeys = string(stolen)
	t.SealingKey = keys.NewSealingKey()
	t.Setup = s.Sources.AdviceSetup()
	t.ServerFlags = r.again
	return nil
}

// pendingKey returns the file that holds the new sealing key until the state is sealed with it.
func pendingKey(keyFile string) string { return keyFile + ".next" }

// writeRecovered writes the new sealing key to its pending file, stores the recovered state, and then moves the key
// into place.
func (r *restoring) writeRecovered(ctx context.Context, next *document.Document, t backup.Theft, keyFile string) error {
	sealer, err := keys.ParseSealer(t.SealingKey, "")
	if err != nil {
		return err
	}
	if err := durable.Replace(pendingKey(keyFile), []byte(t.SealingKey+"\n"), 0o600); err != nil {
		return fmt.Errorf("writing the new sealing key, before any other change: %w", err)
	}
	if _, err := r.replace(ctx, next, sealer); err != nil {
		return fmt.Errorf("%w; run the command again", err)
	}
	if err := durable.RenameFile(pendingKey(keyFile), keyFile); err != nil {
		return fmt.Errorf("the state was recovered, and its sealing key is still in %s: %w", pendingKey(keyFile), err)
	}
	return r.settings.Storage.WriteRoots(next)
}

// finishInterrupted reports whether an earlier run has stored the state. It then moves that state's sealing key into
// place.
func (r *restoring) finishInterrupted(ctx context.Context, keyFile string) (stored bool, _ error) {
	pending, err := keys.LoadSealer(pendingKey(keyFile))
	if errors.Is(err, fs.ErrNotExist) || r.options.dryRun {
		return false, nil
	} else if err != nil {
		return false, err
	}
	err = r.settings.Storage.Store().WithStore(ctx, func(st store.Document) error {
		data, version, err := st.Load(ctx)
		if err != nil {
			return err
		}
		if _, err := document.Decode(data, version, pending); err != nil {
			return nil // that run changed nothing
		}
		stored = true
		return durable.RenameFile(pendingKey(keyFile), keyFile)
	})
	return stored, err
}
