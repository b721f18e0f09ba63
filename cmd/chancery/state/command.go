// Package state implements `chancery state`, which exports, imports, moves, recovers, reseals and upgrades the
// authority document.
//
// An import requires an administrator's name, the trust domain as confirmation, an export of the same CA, and a store
// that no server is using. It never creates a sealing key: an export needs the key that sealed it.
package state

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"os"
	"path/filepath"
	"strings"
	"time"

	"github.com/spf13/cobra"

	"github.com/chancery-project/chancery/admin/cli"
	"github.com/chancery-project/chancery/admin/client"
	"github.com/chancery-project/chancery/api/adminv1"
	"github.com/chancery-project/chancery/api/chanceryv1"
	"github.com/chancery-project/chancery/ca/audit"
	"github.com/chancery-project/chancery/ca/document"
	"github.com/chancery-project/chancery/ca/rows"
	"github.com/chancery-project/chancery/internal/durable"
	"github.com/chancery-project/chancery/internal/process"
	"github.com/chancery-project/chancery/server"
	"github.com/chancery-project/chancery/server/adminapi/operator"
	"github.com/chancery-project/chancery/server/adminflags"
)

// Command returns `chancery state`.
func Command(extensions []server.Extension) *cobra.Command {
	return cli.NewGroup(&cobra.Command{Use: "state", Short: "Export, restore and upgrade the state of a server"},
		exportCommand(extensions), importCommand(extensions), moveCommand(extensions),
		recoverCommand(extensions), resealCommand(), upgradeCommand())
}

func exportCommand(extensions []server.Extension) *cobra.Command {
	var selected adminflags.Flags
	var out string
	cmd := &cobra.Command{
		Use: "export -c FILE|--admin ADDRESS -o OUT", Short: "Export the sealed authority document to a file",
		Args: cli.NoArgs,
		Long: "Writes the authority document to a new file with mode 0600, authenticated and with sealed keys, as in " +
			"the store.\n`-o -` writes to standard output. It queries the server, which has the document even if the " +
			"store is\nlost. With -c, it reads the store if no server is running. A remote caller needs the admin " +
			"role.\n\n" +
			"The export does not include the sealing key, keys in key stores or plugged-in files, or logs. " +
			"docs/operate/recovery.md\ndescribes what else to back up, and how to restore.",
		RunE: func(cmd *cobra.Command, _ []string) error {
			if out == "" {
				return errors.New("state export: no output file specified; use -o FILE")
			}
			s, err := server.LoadTarget(selected.Config, selected.Socket, extensions)
			if err != nil {
				return err
			}
			if out == "json" || out == "yaml" || out == "text" {
				fmt.Fprintf(cmd.ErrOrStderr(),
					"Warning: -o takes a file name here, not a format: the export "+
						"goes to a file named %q. Use `-o -` for standard output.\n", out)
			}
			return cli.Prefix("state export", export(cmd.Context(), s, out, cmd.OutOrStdout(), cmd.ErrOrStderr()))
		},
	}
	selected.Add(cmd)
	cmd.Flags().StringVarP(&out, "output", "o", "", "file to create (must not exist), or - for standard output")
	return cmd
}

// take gets an export from the local server, or creates one from the store if no server is running.
func take(ctx context.Context, s *server.Settings, actor string) (out []byte, err error) {
	err = server.Target{Settings: s}.EitherWay(ctx, func() error {
		return s.Storage.Direct(ctx, func(st *server.Stored, log *audit.Log) error {
			read := audit.Record{Actor: actor, Action: "ExportState", Outcome: audit.OutcomeRead, Detail: "state export"}
			if err := log.Announce(ctx, read); err != nil {
				return err
			}
			stored, err := rows.LoadFor(ctx, st.Store, st.Sealer, st.Data, st.Document)
			if err == nil {
				out, err = stored.Export(st.Sealer, s.Storage.Store().Replica(), time.Now())
			}
			return err
		})
	}, func(ctx context.Context, c chanceryv1.AdminClient) error {
		resp, err := c.ExportState(ctx, new(chanceryv1.ExportStateRequest))
		out = resp.GetExport()
		return err
	})
	return out, err
}

// checkedExport returns an export that the server's sealing key file can restore.
func checkedExport(ctx context.Context, t server.Target) (checked *adminv1.CheckedExport, err error) {
	if t.Address != "" {
		err = t.Operator(ctx, func(ctx context.Context, c adminv1.OperatorClient) error {
			checked, err = c.ExportCheckedState(ctx, new(adminv1.ExportCheckedStateRequest))
			return err
		})
		return checked, err
	}
	data, err := take(ctx, t.Settings, process.OwnUser())
	if err != nil {
		return nil, err
	}
	return operator.CheckExport(data, t.Settings.State.SealingKey)
}

// export writes an export and prints a description of it.
func export(ctx context.Context, t server.Target, path string, stdout, stderr io.Writer) error {
	exists := fmt.Errorf("%s already exists; choose another file name", path)
	messages := stdout
	if path == "-" {
		messages = stderr
	} else if _, err := os.Lstat(path); err == nil {
		return exists
	}
	checked, err := checkedExport(ctx, t)
	if err != nil {
		return err
	}
	data := checked.GetExport()
	var e document.Export
	if err := json.Unmarshal(checked.GetSummary(), &e); err != nil {
		return fmt.Errorf("server response: %w", err)
	}
	if path == "-" {
		_, err = stdout.Write(data)
	} else if err = durable.CreateNew(path, data, 0o600); errors.Is(err, fs.ErrExist) {
		err = exists
	} else if errors.Is(err, fs.ErrNotExist) {
		err = fmt.Errorf("directory %s does not exist", filepath.Dir(path))
	}
	if err != nil {
		return err
	}
	if t.Address == "" { // otherwise the server has recorded it
		t.Settings.Backups.RecordBackup(data)
	}
	fmt.Fprintf(messages, "Exported version %d of the authority document of %s.\n", e.Version,
		strings.Join(e.TrustDomains, ", "))
	if e.Source == document.ExportFromServer {
		fmt.Fprintln(messages, "The store did not return the latest document; this is the version that the server is using.")
	}
	fmt.Fprintln(messages, "Not included, and needed to restore:")
	for _, what := range e.NotIncluded {
		fmt.Fprintf(messages, "  %s\n", what)
	}
	for _, ref := range e.KeyRefs {
		fmt.Fprintf(messages, "  key %s\n", process.Printable(ref))
	}
	dir, err := filepath.Abs(filepath.Dir(path))
	onServersHost := path != "-" && !client.IsRemote(t.Address)
	if err == nil && onServersHost && dir == filepath.Dir(checked.GetSealingKeyFile()) {
		fmt.Fprintf(stderr,
			"Warning: the sealing key %s is in the same directory. Anyone with both files controls the CA.\n",
			checked.GetSealingKeyFile())
	}
	return nil
}
