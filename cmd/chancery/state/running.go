package state

import (
	"context"
	"crypto/rand"
	"encoding/hex"
	"errors"
	"fmt"
	"io/fs"
	"log/slog"
	"slices"
	"strings"
	"time"

	"github.com/chancery-project/chancery/admin/client"
	"github.com/chancery-project/chancery/api/chanceryv1"
	"github.com/chancery-project/chancery/ca/document"
	"github.com/chancery-project/chancery/ca/replica"
	"github.com/chancery-project/chancery/ca/statusrecord"
	"github.com/chancery-project/chancery/internal/process"
)

// askServer fails if a local server is running.
func (r *restoring) askServer(ctx context.Context) error {
	socket := r.settings.Storage.AdminSocket()
	if err := client.Probe(ctx, socket); err == nil {
		return fmt.Errorf("a server is running on %s: stop it and all others that use this store", socket)
	} else if !errors.Is(err, client.ErrDown) {
		return fmt.Errorf("cannot determine whether a local server is running: %w", err)
	}
	return nil
}

// readServer gets the state of a local server whose store is empty. That server adopts the restored state, and has the
// only copy of the changes since the export.
func (r *restoring) readServer(ctx context.Context) error {
	socket := r.settings.Storage.AdminSocket()
	if client.Probe(ctx, socket) != nil {
		return nil
	}
	err := client.With(ctx, socket, time.Minute, func(ctx context.Context, c chanceryv1.AdminClient) error {
		resp, err := c.ExportState(ctx, new(chanceryv1.ExportStateRequest))
		if err == nil {
			_, r.running, err = document.OpenExport(resp.GetExport(), r.sealer)
		}
		return err
	})
	if err != nil {
		return fmt.Errorf("reading the state of the server on %s, to keep its revocations: %w; retry, or stop that "+
			"server to give them up", socket, err)
	}
	return nil
}

// readStatusRecords fails if a replica has recently written its status record, other than to say that it stops. If a
// wrong clock hides that, the lease still shows whether a replica leads.
func (r *restoring) readStatusRecords(ctx context.Context) error {
	b := statusrecord.Open(statusrecord.Config{
		Store: r.store, Sealer: r.sealer, Domain: r.settings.Storage.Domain(), Replica: "state-import",
		Logger: slog.New(slog.DiscardHandler),
	})
	if err := b.Read(ctx); err != nil {
		return err
	}
	for _, n := range b.Others() {
		ofClosedLog := strings.HasSuffix(n.Replica, statusrecord.HeirName("", n.LogID)) // no process writes that record
		stopped := ofClosedLog || slices.Contains(r.options.stopped, n.Replica)
		if left := n.RunsFor(time.Now()); left > 0 && !stopped {
			return fmt.Errorf(
				"replica %s wrote to the store %d s ago: stop all servers that use it and retry in %d s, or pass "+
					"--stopped %[1]s if it is stopped",
				process.Printable(n.Replica), max(0, int(time.Since(n.Seen).Seconds())), int(left.Seconds())+1)
		}
	}
	return nil
}

// marked returns the version in this server's high-water mark, or 0 if it has none.
func (r *restoring) marked() (uint64, error) {
	m, err := replica.ReadHighWaterMark(r.settings.Storage.Store().MarkFile(), r.settings.Storage.Domain(), r.sealer)
	if errors.Is(err, fs.ErrNotExist) {
		return 0, nil
	} else if errors.Is(err, fs.ErrPermission) {
		return 0, fmt.Errorf("%w; run the command as root, or give the file to the server's user", err)
	} else if err != nil {
		return 0, fmt.Errorf("%w; move it away, and pass the highest known version as --above", err)
	}
	return m.Version, nil
}

// importName is the prefix of the lease holder's name during an import.
const importName = "state-import-"

// leaseTime is how long an import keeps replicas from becoming the leader.
const leaseTime = 30 * time.Second

// checkStopped fails if servers are using the store. Overlooking a server is safe, because writes use compare-and-swap,
// but that server would keep using the replaced document for a few seconds.
func (r *restoring) checkStopped(ctx context.Context) error {
	settings := r.settings.Storage.Store()
	if !settings.Shared() && !r.options.dryRun { // the import holds SQLite's lock
		return nil
	}
	if err := r.askServer(ctx); err != nil || !settings.Shared() {
		return err
	}
	if err := r.readStatusRecords(ctx); err != nil || r.options.dryRun {
		return err
	}
	b := make([]byte, 6)
	rand.Read(b)
	holder := importName + hex.EncodeToString(b)
	held, by, err := r.store.Acquire(ctx, holder, leaseTime)
	if err != nil {
		return err
	}
	if !held && strings.HasPrefix(by, importName) {
		return fmt.Errorf(
			"another `chancery state import` is running on %s, or was interrupted: check its result, and retry in "+
				"30 s", settings)
	}
	if !held && !slices.Contains(r.options.stopped, by) {
		return fmt.Errorf("replica %s holds the lease of %s: stop all servers that use the store, and retry in 30 s",
			process.Printable(by), settings)
	}
	r.holder = holder
	return nil
}
