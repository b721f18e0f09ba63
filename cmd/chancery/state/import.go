package state

import (
	"cmp"
	"context"
	"crypto/sha256"
	"encoding/hex"
	"errors"
	"fmt"
	"io"
	"log/slog"
	"strings"
	"time"
	"unicode"

	"github.com/spf13/cobra"

	"github.com/chancery-project/chancery/admin/access"
	"github.com/chancery-project/chancery/admin/cli"
	"github.com/chancery-project/chancery/ca/audit"
	"github.com/chancery-project/chancery/ca/backup"
	"github.com/chancery-project/chancery/ca/document"
	"github.com/chancery-project/chancery/ca/keys"
	"github.com/chancery-project/chancery/ca/replica"
	"github.com/chancery-project/chancery/ca/rows"
	"github.com/chancery-project/chancery/ca/store"
	"github.com/chancery-project/chancery/internal/durable"
	"github.com/chancery-project/chancery/internal/process"
	"github.com/chancery-project/chancery/server"
)

// options holds the flags of `state import`.
type options struct {
	as, confirm string
	above       uint64
	stopped     []string
	dryRun      bool
	format      string
	stdin       io.Reader
}

func importCommand(extensions []server.Extension) *cobra.Command {
	var file string
	var ask options
	cmd := &cobra.Command{
		Use:   "import -c FILE IN --as NAME --confirm TRUST-DOMAIN",
		Short: "Restore the state of a server from an export", Args: cli.OneArg,
		Long: "Restores an exported authority document into the configured store, which must be empty or hold a " +
			"document of the\nsame CA. The restored document, its CRLs and its bundles get higher versions than any " +
			"seen before, so that no\nserver or agent treats them as a rollback. The name in --as is recorded in the " +
			"audit log and in the document.\nIN may be compressed with gzip; - reads standard input.\n\n" +
			"Unless the store is empty, stop all servers that use it first. Taints, revocations and evictions in the " +
			"store are\nkept. Other changes since the export are lost; the command lists those in the store and in " +
			"the audit log.\n--dry-run prints what would happen and changes nothing. docs/operate/recovery.md has " +
			"the full procedure.\nFor a planned change of the store, use `chancery state move`.",
		RunE: func(cmd *cobra.Command, args []string) error {
			s, err := server.Load(file, extensions)
			if err != nil {
				return err
			}
			ask.stdin = cmd.InOrStdin()
			return cli.Prefix("state import", restore(cmd.Context(), s, args[0], ask, cmd.OutOrStdout()))
		},
	}
	cmd.Flags().StringVarP(&file, "config", "c", "", "config file of the server (YAML)")
	cmd.Flags().StringVar(&ask.as, "as", "", "name of the administrator, for the audit log")
	cmd.Flags().StringVar(&ask.confirm, "confirm", "", "trust domain name, to confirm the import")
	cmd.Flags().Uint64Var(&ask.above, "above", 0,
		"highest version that an agent or another server has seen; the restored version is higher")
	cmd.Flags().StringSliceVar(&ask.stopped, "stopped", nil,
		"name of a replica that was seen recently but is known to be stopped")
	cmd.Flags().BoolVar(&ask.dryRun, "dry-run", false, "only print what would happen")
	cli.AddFormat(cmd, &ask.format)
	return cmd
}

// maxAs bounds the admin's name.
const maxAs = 100

// check validates --as and --confirm for trust domain td. A dry run needs neither, but a wrong --confirm fails it too.
func (a *options) check(td string) error {
	odd := func(r rune) bool { return !unicode.IsPrint(r) }
	switch {
	case a.as == "" && !a.dryRun:
		return errors.New("--as NAME is required; it is recorded in the audit log and in the authority document")
	case len(a.as) > maxAs || strings.ContainsFunc(a.as, odd):
		return fmt.Errorf("--as must be printable and at most %d bytes long", maxAs)
	case a.confirm != td && (!a.dryRun || a.confirm != ""):
		return fmt.Errorf(
			"this replaces the authority document of trust domain %s: confirm it with --confirm %[1]s, or preview "+
				"it with --dry-run", td)
	}
	return nil
}

// actor names the administrator in the audit log and in the document.
func (a *options) actor() string {
	return fmt.Sprintf("%s (%s)", cmp.Or(a.as, "nobody"), process.OwnUser())
}

// restoring is an import in progress, one side of a move, or the basis of a recovery.
type restoring struct {
	settings *server.Settings
	options  options
	export   *document.Export
	from     *document.Document // the document in the export
	sealer   *keys.Sealer
	store    store.Store        // nil in a dry run, unless it is shared
	holder   string             // the name under which this command holds the lease, if it does
	data     []byte             // the stored document; nil if the store is empty
	version  uint64             // of data
	current  *document.Document // data, decoded
	inline   *document.Document // current with its machines and registrations, unless damaged is set
	running  *document.Document // the document in the memory of the local server, if the store is empty
	damaged  error              // why the stored rows cannot be used
	limits   store.Document     // tells the limits of the store; may be closed, or nil
	dirs     []string           // the directories that the import creates
	blockers []string           // why a dry run's import would be refused
}

// refuse returns err. In a dry run it adds err to the report and returns nil, so that an export can be checked even
// beside a running server.
func (r *restoring) refuse(err error) error {
	if err != nil && r.options.dryRun {
		r.blockers = append(r.blockers, err.Error())
		return nil
	}
	return err
}

// restore runs `state import`. It reads the export and the store, merges the taints, revocations and evictions of the
// existing state into the export, prints a report and, unless this is a dry run, writes the result.
func restore(ctx context.Context, s *server.Settings, path string, ask options, out io.Writer) error {
	if err := ask.check(s.TrustDomain); err != nil {
		return err
	}
	r := &restoring{settings: s, options: ask}
	if err := r.read(ctx, path); err != nil {
		return err
	}
	_, err := r.marked() // fail on an unreadable high-water mark before anything is created
	if err != nil {
		return err
	}
	r.dirs, err = r.planFiles()
	if r.refuse(err) != nil {
		return err
	}
	defer r.close()
	if err := r.openStore(ctx); err != nil {
		return err
	}
	seen, err := r.seen()
	if err != nil {
		return err
	}
	actor := ask.actor()
	next, kept, err := backup.Merge(r.from, seen,
		document.Import{Time: time.Now().UTC().Truncate(time.Second), Actor: actor, Exported: r.export.Time},
		r.replaced()...)
	if err != nil {
		return err
	}
	if err := r.refuse(rows.CheckStage(r.limits, next, r.current)); err != nil {
		return err
	}
	keyChecks := r.checkKeys(ctx, next)
	if err := r.refuse(r.checkKeysExist(next, keyChecks)); err != nil {
		return err
	}
	report := r.report(ctx, next, kept, keyChecks)
	text := out
	if ask.format == "json" {
		text = io.Discard
	}
	r.printReport(text, report)
	if ask.dryRun {
		fmt.Fprintln(text, "Nothing was changed (--dry-run).")
	} else {
		detail := fmt.Sprintf(
			"state import of version %d, exported by replica %s at %s, as version %d in state format %d",
			r.export.Version, r.export.Replica, r.export.Time.Format(time.RFC3339), next.Version, next.Format)
		if err := r.audited(ctx, actor, "ImportState", detail, func() error { return r.write(ctx, next) }); err != nil {
			return err
		}
		fmt.Fprintf(text, "Restored as version %d, by %s. Start the servers, unless one was stolen: then recover "+
			"first.\n", next.Version, process.Printable(actor))
		if err := s.Storage.WriteRoots(next); err != nil {
			return fmt.Errorf("the state was restored, but writing the roots file for agents failed: %w", err)
		}
	}
	if ask.format == "json" {
		return process.WriteJSON(out, report)
	}
	return nil
}

// replaced returns the state of the store or of the running server, if there is one.
func (r *restoring) replaced() []backup.State {
	if r.running != nil {
		return []backup.State{{Document: r.running, Name: "the running server"}}
	}
	if r.current == nil {
		return nil
	}
	return []backup.State{{Document: r.inline, Name: "the stored state", Partial: r.damaged != nil}}
}

// read reads the export.
func (r *restoring) read(ctx context.Context, path string) (err error) {
	r.sealer, err = keys.LoadSealer(r.settings.State.SealingKey)
	if err != nil {
		return fmt.Errorf("%w; restoring an export requires the sealing key that it was created with", err)
	}
	data, err := readInput(ctx, path, r.options.stdin)
	if err != nil {
		return fmt.Errorf("reading the export: %w", err)
	}
	if path == "-" {
		path = "on standard input"
	}
	r.export, r.from, err = backup.OpenExport(data, r.sealer)
	if err == nil {
		err = r.export.CheckDomain(r.from, r.settings.Storage.Domain())
	}
	if err != nil {
		return fmt.Errorf("export %s: %w", path, err)
	}
	r.settings.Storage.InLine(r.from)
	return nil
}

// openStore opens and reads the store. It fails if servers are using the store.
func (r *restoring) openStore(ctx context.Context) error {
	err := r.withStore(ctx, func(st store.Document) error { return r.load(ctx, st) })
	if errors.Is(err, store.ErrMissing) {
		return r.refuse(r.readServer(ctx))
	} else if err != nil {
		return err
	}
	return r.refuse(r.checkStopped(ctx))
}

// load reads the stored document and its entries.
func (r *restoring) load(ctx context.Context, st store.Document) error {
	settings := r.settings.Storage.Store()
	r.limits = st
	data, version, err := st.Load(ctx)
	if err != nil {
		return err
	}
	current, err := document.Decode(data, version, r.sealer)
	switch {
	case err != nil:
		return fmt.Errorf("%s contains data that does not belong to this CA (%w): move it away first, or %s",
			settings, err, settings.Another())
	case current.Of(r.settings.Storage.Domain()) == nil:
		return fmt.Errorf("%s contains the authorities of another trust domain: %s", settings, settings.Another())
	}
	var stored *rows.Stored
	stored, r.damaged = rows.LoadFor(ctx, st, r.sealer, data, current)
	if stored == nil {
		return r.damaged
	}
	r.data = stored.Data
	r.version = stored.Document.Version
	r.current = stored.Document
	r.inline, err = stored.Inline()
	return err
}

// withStore opens the store and calls f. A dry run takes no lock, so it works beside a running server.
func (r *restoring) withStore(ctx context.Context, f func(store.Document) error) error {
	settings := r.settings.Storage.Store()
	quiet := slog.New(slog.DiscardHandler)
	if r.options.dryRun && !settings.Shared() {
		return settings.WithStore(ctx, f)
	}
	if !r.options.dryRun {
		for _, dir := range r.dirs {
			if err := durable.MakeDirs(dir); err != nil {
				return err
			}
		}
	}
	st, err := settings.Open(ctx, quiet)
	if errors.Is(err, store.ErrMissing) && !r.options.dryRun {
		st, err = settings.Create(ctx, quiet)
	}
	if errors.Is(err, store.ErrLocked) {
		return fmt.Errorf("%w (a server or another command); stop it first", err)
	} else if err != nil {
		return err
	}
	r.store = st
	return f(st)
}

// close releases the lease and closes the store.
func (r *restoring) close() {
	if r.store == nil {
		return
	}
	if r.holder != "" {
		ctx, cancel := context.WithTimeout(context.Background(), 5*time.Second)
		defer cancel()
		_ = r.store.GiveUp(ctx, r.holder) // the lease expires anyway
	}
	r.store.Close()
}

// seen returns the highest version that any server or agent is known to have seen.
func (r *restoring) seen() (uint64, error) {
	marked, err := r.marked()
	if err != nil {
		return 0, err
	}
	if r.version == 0 && marked == 0 { // a new machine, which can only estimate it
		marked = backup.VersionFor(r.export.Version, r.export.Time, time.Now())
	}
	return max(r.version, r.export.Version, marked, r.options.above), nil
}

// audited runs a change between the audit records of its intent and its outcome.
func (r *restoring) audited(ctx context.Context, actor, action, detail string, change func() error) error {
	log, err := r.settings.Storage.OpenAuditLog()
	if err != nil {
		return err
	}
	defer log.Close()
	return access.Perform(ctx, action, r.settings.Storage.Domain().String(), "", func(ctx context.Context) error {
		if err := log.Announce(ctx, audit.Record{Actor: actor, Detail: detail}); err != nil {
			return err
		}
		return change()
	})
}

// write stores the document and its high-water mark.
func (r *restoring) write(ctx context.Context, next *document.Document) error {
	data, err := r.replace(ctx, next, r.sealer)
	if err != nil {
		return err
	}
	// The server does not start without a high-water mark for this document.
	sum := sha256.Sum256(data)
	mark := replica.Mark{Version: next.Version, Hash: hex.EncodeToString(sum[:])}
	if err := replica.WriteHighWaterMark(r.settings.Storage.Store().MarkFile(), r.settings.Storage.Domain(), r.sealer,
		mark); err != nil {
		return fmt.Errorf("the state was restored as version %d, but writing the high-water mark failed: %w",
			next.Version, err)
	}
	return nil
}

// replace stores a document in the place of the present one, if any, and returns its stored form.
func (r *restoring) replace(ctx context.Context, next *document.Document, sealer *keys.Sealer) ([]byte, error) {
	next, err := rows.Stage(ctx, r.store, next, r.current)
	if err != nil {
		return nil, err
	}
	data, err := next.Encode(sealer)
	if err != nil {
		return nil, err
	}
	if r.data == nil {
		err = r.store.Create(ctx, next.Version, data)
	} else {
		err = r.store.Replace(ctx, r.version, next.Version, data)
	}
	if err != nil { // the write may have succeeded nevertheless
		got, version, loadErr := r.store.Load(ctx)
		if loadErr != nil || version != next.Version || string(got) != string(data) {
			return nil, err
		}
	}
	return data, nil
}
