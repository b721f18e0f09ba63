package state

import (
	"cmp"
	"context"
	"errors"
	"fmt"

	"github.com/spf13/cobra"

	"github.com/chancery-project/chancery/admin/cli"
	"github.com/chancery-project/chancery/ca/document"
	"github.com/chancery-project/chancery/ca/replica"
	"github.com/chancery-project/chancery/ca/store"
	"github.com/chancery-project/chancery/internal/process"
	"github.com/chancery-project/chancery/server"
)

func moveCommand(extensions []server.Extension) *cobra.Command {
	var file, from string
	var ask options
	cmd := &cobra.Command{
		Use: "move -c FILE --from OLD-FILE", Short: "Move the state to another store", Args: cli.NoArgs,
		Long: "Copies the state and the replicas' status records from the store of the old config to the empty store\n" +
			"of the new one. Stop all servers first, and run it on one of them. Unlike a restore, a move loses\n" +
			"nothing: the undo and the join tokens stay, and no rotation has to wait.",
		Example: "  chancery state move -c server.yaml --from old.yaml",
		RunE: func(cmd *cobra.Command, _ []string) error {
			to, err := server.Load(file, extensions)
			if err != nil {
				return err
			}
			if from == "" {
				return errors.New("state move: specify --from with a copy of the config that names the old store")
			}
			old, err := server.Load(from, extensions)
			if err == nil {
				err = move(cmd.Context(), &restoring{settings: old, options: ask}, &restoring{settings: to})
			}
			if err != nil {
				return fmt.Errorf("state move: %w", err)
			}
			if ask.format == "json" {
				return process.WriteJSON(cmd.OutOrStdout(),
					map[string]string{"from": old.Storage.Store().String(), "to": to.Storage.Store().String()})
			}
			fmt.Fprintf(cmd.OutOrStdout(), "Moved the state to %s. Give every server the new config, and start them.\n"+
				"Then delete %s, which still has the sealed keys.\n", to.Storage.Store(), old.Storage.Store())
			return nil
		},
	}
	cmd.Flags().StringVarP(&file, "config", "c", "", "config file of the server, with the new store (YAML)")
	cmd.Flags().StringVar(&from, "from", "", "config file of the same server, with the old store")
	cmd.Flags().StringSliceVar(&ask.stopped, "stopped", nil,
		"name of a replica that was seen recently but is known to be stopped")
	cli.AddFormat(cmd, &ask.format)
	return cmd
}

// move stores the next version of the old store's document in the new store. The server's high-water mark is then ahead
// of the old store, so that store counts as rolled back. The document is written last, so an interrupted move can be
// repeated.
func move(ctx context.Context, old, to *restoring) error {
	was := old.settings.State
	if is := to.settings.State; is.Replica != was.Replica || is.Dir != was.Dir || is.SealingKey != was.SealingKey {
		return fmt.Errorf("only the store may change; in the new config, set state.replica to %s, state.dir to %s and "+
			"state.sealingKey to %s", was.Replica, was.Dir, was.SealingKey)
	}
	defer old.close()
	next, err := old.successor(ctx)
	if err != nil {
		return err
	}
	records, err := old.store.StatusRecords(ctx)
	if err != nil {
		return err
	}
	defer to.close()
	if err := to.openEmpty(ctx); err != nil {
		return err
	}
	for replica, record := range records {
		if err := to.store.PutStatusRecord(ctx, replica, record); err != nil {
			return err
		}
	}
	to.sealer = old.sealer
	to.settings.Storage.InLine(next)
	detail := fmt.Sprintf("state move from %s to %s, as version %d in state format %d", old.settings.Storage.Store(),
		to.settings.Storage.Store(), next.Version, next.Format)
	write := func() error { return to.write(ctx, next) }
	return to.audited(ctx, process.OwnUser(), "MoveState", detail, write)
}

// successor returns the version that follows the stored document, with all entries. It fails if servers use the store,
// or if the store has been rolled back.
func (r *restoring) successor(ctx context.Context) (*document.Document, error) {
	if err := r.askServer(ctx); err != nil {
		return nil, err
	}
	stored, err := r.settings.Storage.OpenState(ctx)
	if err != nil {
		return nil, err
	}
	r.store = stored.Store
	r.sealer = stored.Sealer
	if err := r.checkStopped(ctx); err != nil {
		return nil, err
	}
	if err := r.load(ctx, r.store); err != nil || r.damaged != nil {
		return nil, cmp.Or(err, r.damaged)
	}
	mark, err := replica.ReadHighWaterMark(r.settings.Storage.Store().MarkFile(), r.settings.Storage.Domain(), r.sealer)
	if err != nil {
		return nil, fmt.Errorf("%w; a move needs the disk of a server", err)
	}
	next, err := r.inline.Next(r.data)
	if err == nil && (mark.Version > r.version || !next.Follows(mark.Version, mark.Hash)) {
		err = fmt.Errorf("%s is older than the state that this server has seen: it was moved already, or rolled back",
			r.settings.Storage.Store())
	}
	return next, err
}

// openEmpty opens or creates a store without a document.
func (r *restoring) openEmpty(ctx context.Context) (err error) {
	r.dirs, err = r.planFiles()
	if err != nil {
		return err
	}
	return r.withStore(ctx, func(st store.Document) error {
		_, _, err := st.Load(ctx)
		if errors.Is(err, store.ErrMissing) {
			return nil
		}
		return cmp.Or(err, fmt.Errorf("%s already has a state", r.settings.Storage.Store()))
	})
}
