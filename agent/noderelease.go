package agent

import (
	"context"
	"os"
	"slices"
	"time"

	"github.com/chancery-project/chancery/internal/task"
)

// releaseTerminated stops counting the consumers of pods that the server no longer lists and that have no process left.
// A force-deleted pod counts for as long as it runs.
func (n *node) releaseTerminated(ctx context.Context) error {
	attestor := NewAttestor(n.settings.Node.CgroupRoot)
	return task.Loop{Every: 2 * time.Second, Delayed: true, Failure: &task.Failure{
		Logger:  n.config.Logger,
		Message: "cannot list processes; rotations wait until the SVIDs of deleted pods expire",
	}}.Run(ctx, func(context.Context) error {
		uids := n.config.Table.DisconnectedPods()
		n.mu.Lock()
		// Without a current list, no pod is known to be deleted.
		uids = slices.DeleteFunc(uids, func(uid string) bool { return n.listErr != nil || n.pods[uid] != nil })
		n.mu.Unlock()
		if len(uids) == 0 {
			return task.ErrIdle
		}
		running, err := attestor.RunningPods(os.DirFS("/proc"))
		if err != nil {
			return err
		}
		for _, uid := range uids {
			if !running[uid] {
				n.config.Table.ReleasePod(uid)
			}
		}
		return nil
	})
}
