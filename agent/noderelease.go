package agent

import (
	"context"
	"os"
	"slices"
	"time"

	rate "golang.org/x/time/rate"

	"github.com/chancery-project/chancery/internal/clock"
)

// releaseTerminated stops counting the consumers of pods that the server no longer lists and that have no process left.
// A force-deleted pod counts for as long as it runs.
func (n *node) releaseTerminated(ctx context.Context) {
	attestor := NewAttestor(n.settings.Node.CgroupRoot)
	warn := rate.Sometimes{Interval: time.Hour}
	for range clock.Ticks(ctx, 2*time.Second) {
		uids := n.config.Table.DisconnectedPods()
		n.mu.Lock()
		uids = slices.DeleteFunc(uids, func(uid string) bool { return n.listErr != nil || n.pods[uid] != nil })
		n.mu.Unlock()
		if len(uids) == 0 {
			continue
		}
		running, err := attestor.RunningPods(os.DirFS("/proc"))
		if err != nil {
			warn.Do(func() {
				n.config.Logger.Warn("cannot list processes; rotations wait until the SVIDs of deleted pods expire",
					"reason", err.Error())
			})
			continue
		}
		for _, uid := range uids {
			if !running[uid] {
				n.config.Table.ReleasePod(uid)
			}
		}
	}
}
