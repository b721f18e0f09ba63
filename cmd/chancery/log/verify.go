package log

import (
	"bytes"
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"os"
	"path/filepath"
	"slices"
	"strings"

	"github.com/spf13/cobra"

	"github.com/chancery-project/chancery/admin/cli"
	"github.com/chancery-project/chancery/api/adminv1"
	"github.com/chancery-project/chancery/ca/issuelog"
	"github.com/chancery-project/chancery/ca/issuelog/verify"
	"github.com/chancery-project/chancery/internal/process"
	"github.com/chancery-project/chancery/internal/sys"
	"github.com/chancery-project/chancery/internal/text"
	"github.com/chancery-project/chancery/server"
	"github.com/chancery-project/chancery/server/adminapi/operator"
)

// verification is one run of `log verify`.
type verification struct {
	where        sources
	config       verify.Config
	format, save string
	out          io.Writer
}

func verifyCommand(extensions []server.Extension) *cobra.Command {
	v := verification{where: sources{extensions: extensions}}
	var key string
	cmd := &cobra.Command{
		Use: "verify DIR|-c FILE|--admin ADDRESS", Short: "Verify the integrity of a log", Args: cli.MaybeOneArg,
		Long: "Reads the whole log and verifies the checkpoint signature, the root hash and every tile. It also " +
			"checks that each\nserial is used once, and that each certificate follows its intent and has the hash " +
			"that the intent announced.\nWith --checkpoint, the log must be consistent with a checkpoint saved " +
			"earlier; a rebuilt log is reported as a\nfork. Without --key, the log's own public key is trusted, " +
			"although anyone who can write the log could replace it.\n\n" +
			"With --admin, each replica's log is copied to a temporary directory and verified here. --key or " +
			"--checkpoint\nselects the one log that it belongs to.\n\n" +
			"Exit codes: 0 clean, 1 problems were found (each is listed), 2 some replicas could not be asked.",
		RunE: func(cmd *cobra.Command, args []string) (err error) {
			v.config.PublicKey, err = readKey(key)
			if err != nil {
				return err
			}
			if name := v.config.EarlierName; name != "" {
				v.config.Earlier, err = issuelog.ReadCopy(name)
				if err != nil {
					return fmt.Errorf("--checkpoint: %w", err)
				}
			}
			v.where.dirs = args
			v.out = cmd.OutOrStdout()
			defer v.where.close()
			return cli.Prefix("log verify", v.run(cmd.Context()))
		},
	}
	v.where.server.Add(cmd)
	cmd.Flags().StringVar(&v.config.EarlierName, "checkpoint", "",
		"file with an earlier checkpoint that the log must be consistent with")
	cmd.Flags().StringVar(&key, "key", "", "file with the log's public key (default: the log's log.pub)")
	cmd.Flags().StringVar(&v.save, "save", "",
		"directory in which to save the key and checkpoint of each clean log, as LOG_ID.pub and LOG_ID.checkpoint")
	cli.AddFormats(cmd, &v.format, "text or json (one report per log)")
	return cmd
}

func (v *verification) run(ctx context.Context) error {
	dirs := v.where.dirs
	config := v.where.server.Config
	switch err := v.where.exclusive(); {
	case err != nil:
		return err
	case v.where.remote():
		return v.replicas(ctx)
	case len(dirs) > 0 && config != "":
		return errors.New("DIR and -c are mutually exclusive")
	case len(dirs) > 0:
		return v.directory(ctx, dirs[0], dirs[0], "")
	case config == "":
		return errors.New("no log specified: give its directory, -c FILE or --admin ADDRESS")
	}
	settings, err := server.Load(config, v.where.extensions)
	if err != nil {
		return err
	} else if settings.IssuanceLog == "" {
		return fmt.Errorf("config %s: issuanceLog is not set", config)
	}
	return v.directory(ctx, settings.IssuanceLog, settings.IssuanceLog, "")
}

// replicas verifies the logs of all replicas, or the one that --key or --checkpoint belongs to.
func (v *verification) replicas(ctx context.Context) error {
	all, err := v.where.connect(ctx)
	if err != nil {
		return err
	}
	logs, missing, err := all.logs()
	if err != nil {
		return err
	}
	earlier, _, _ := bytes.Cut(v.config.Earlier, []byte("\n")) // a checkpoint's first line names its log
	if origin := cmp.Or(originOf(v.config.PublicKey), string(earlier)); origin != "" {
		logs = slices.DeleteFunc(logs, func(r *replica) bool { return originOf(r.publicKey()) != origin })
		if len(logs) == 0 {
			return errors.Join(fmt.Errorf("no replica that was asked has the log %.200q", origin), incomplete(missing))
		}
		missing = nil
	}
	var problems []error
	for _, r := range logs {
		dir, err := r.copyLog(ctx)
		if err != nil {
			missing = append(missing, err)
			continue
		}
		shown := r.GetLogDir()
		if len(r.GetReplicas()) > 1 {
			shown = r.GetReplica() + ":" + shown
		}
		problems = append(problems, v.directory(ctx, dir, shown, r.publicKey()), os.RemoveAll(dir))
	}
	if found := errors.Join(problems...); found != nil { // damage decides the exit code
		return &cli.ExitError{Code: 1, Err: errors.Join(found, incomplete(missing))}
	}
	return incomplete(missing)
}

// copyLog copies the replica's log to a temporary directory, which the caller removes.
func (r *replica) copyLog(ctx context.Context) (string, error) {
	ctx, cancel := context.WithTimeout(ctx, scanTimeout)
	defer cancel()
	stream, err := r.client.CopyLog(ctx, new(adminv1.CopyLogRequest))
	if err != nil {
		return "", r.explain(err)
	}
	dir, err := os.MkdirTemp("", "chancery-log-")
	if err != nil {
		return "", err
	}
	if err := operator.ReceiveLog(dir, stream.Recv); err != nil {
		os.RemoveAll(dir)
		return "", r.explain(err)
	}
	return dir, nil
}

// directory verifies the log in dir. The output has the name shown in place of dir, which may be a temporary copy.
// Without --key it trusts key, or else log.pub.
func (v *verification) directory(ctx context.Context, dir, shown, key string) (err error) {
	c := v.config
	c.Dir = dir
	c.PublicKey = cmp.Or(c.PublicKey, key)
	var before *verify.Reader
	// Read the checkpoint to save before verifying. A live log may have a newer one afterward, which is not verified.
	if v.save != "" {
		if before, err = verify.OpenReader(dir, c.PublicKey); err != nil {
			return errors.New(strings.ReplaceAll(err.Error(), dir, shown))
		}
		c.PublicKey = before.PublicKey
	}
	report, err := verify.Log(ctx, c)
	if err != nil && (dir == shown || ctx.Err() != nil) {
		return err
	} else if err != nil {
		return errors.New(strings.ReplaceAll(err.Error(), dir, shown))
	}
	for i := range report.Findings {
		f := &report.Findings[i]
		f.File = strings.ReplaceAll(f.File, dir, shown)
		f.Problem = strings.ReplaceAll(f.Problem, dir, shown)
	}
	if err := printReport(v.out, v.format, shown, report); err != nil || before == nil {
		return err
	}
	return save(v.save, before)
}

// save writes a log's key and checkpoint. It never replaces a key with another one.
func save(dir string, r *verify.Reader) error {
	id, err := issuelog.IDOf(r.PublicKey)
	if err == nil {
		err = sys.MkdirAll(dir, 0o755)
	}
	if err != nil {
		return fmt.Errorf("--save: %w", err)
	}
	base := filepath.Join(dir, fmt.Sprint(id))
	if old, err := issuelog.ReadPublicKey(base + ".pub"); err == nil && old != r.PublicKey {
		return fmt.Errorf("--save: %s.pub has another key than the log", base)
	}
	if err := errors.Join(process.ReplaceFile(base+".pub", []byte(r.PublicKey+"\n"), 0o644),
		process.ReplaceFile(base+".checkpoint", []byte(r.Checkpoint.Note), 0o644)); err != nil {
		return fmt.Errorf("--save: %w", err)
	}
	return nil
}

func printReport(out io.Writer, format, dir string, r *verify.Report) error {
	if format == "json" {
		if err := process.WriteJSON(out, r); err != nil {
			return err
		}
	} else if len(r.Findings) == 0 {
		fmt.Fprintf(out, "%s: clean\n", r.Origin)
		fmt.Fprintf(out, "tree size %d, root %v\n", r.Size, r.Root)
		fmt.Fprintf(out, "%s, %s, %d failed, %s without a result (count them as issued)\n",
			text.Count(r.Intents, "intent"), text.Count(r.Certificates, "certificate"), r.Failed,
			text.Count(r.Open, "intent"))
		if r.Pruned > 0 {
			fmt.Fprintf(out, "%s pruned; only their hashes were checked\n",
				text.Phrase(r.Pruned, "expired entry was", "expired entries were"))
		}
		if r.Pending > 0 {
			fmt.Fprintf(out, "%s pending in the journal, to be added to the tree within a second, or when the "+
				"server starts\n", text.Phrase(r.Pending, "entry is", "entries are"))
		}
	} else {
		for _, f := range r.Findings {
			fmt.Fprintln(out, process.Printable(f.String()))
		}
	}
	if n := len(r.Findings) + r.More; n > 0 {
		return fmt.Errorf("%s: %s found (tree size %d)", dir, text.Count(n, "problem"), r.Size)
	}
	return nil
}
