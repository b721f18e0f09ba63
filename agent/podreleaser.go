package agent

import (
	"context"
	"log/slog"
	"os"
	"time"

	"github.com/chancery-project/chancery/internal/task"
	"github.com/chancery-project/chancery/sds/consumers"
)

// podReleaser stops counting the consumers of pods that the server no longer lists and that have no process left. A
// force-deleted pod counts for as long as it runs.
type podReleaser struct {
	table    *consumers.Table
	attestor *Attestor
	deleted  func(uids []string) []string // keeps the pods that are known to be deleted
	logger   *slog.Logger
}

func (r podReleaser) run(ctx context.Context) error {
	return task.Loop{Every: 2 * time.Second, Delayed: true, Failure: &task.Failure{
		Logger:  r.logger,
		Message: "cannot list processes; rotations wait until the SVIDs of deleted pods expire",
	}}.Run(ctx, r.release)
}

func (r podReleaser) release(context.Context) error {
	uids := r.deleted(r.table.DisconnectedPods())
	if len(uids) == 0 {
		return task.ErrIdle
	}
	running, err := r.attestor.RunningPods(os.DirFS("/proc"))
	if err != nil {
		return err
	}
	for _, uid := range uids {
		if !running[uid] {
			r.table.ReleasePod(uid)
		}
	}
	return nil
}
