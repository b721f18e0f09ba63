package control

import (
	"context"
	"errors"
	"io/fs"
	"time"

	"github.com/chancery-project/chancery/health"
	"github.com/chancery-project/chancery/internal/clock"
	"github.com/chancery-project/chancery/internal/process"
	"github.com/chancery-project/chancery/internal/strictjson"
	"github.com/chancery-project/chancery/mesh/registry"
)

const (
	goodFormat   = 1
	maxGoodBytes = 256 << 20
	saveInterval = time.Second
)

// restore loads the last valid objects, so that a restart does not drop a rule whose newest version is invalid.
func (c *Controller) restore() {
	var all []registry.Saved
	err := strictjson.EachObject(c.env.GoodFile, maxGoodBytes, "format", goodFormat, func(s registry.Saved) {
		if c.registry.Restorable(s) {
			all = append(all, s)
		}
	})
	if err == nil {
		c.registry.Restore(all)
		c.restored.Store(true)
	} else if !errors.Is(err, fs.ErrNotExist) {
		c.env.Logger.Warn("cannot load the mesh's last valid objects; invalid ones will close their targets",
			"file", c.env.GoodFile, "reason", err.Error())
	}
}

// save keeps the file current until ctx is canceled.
func (c *Controller) save(ctx context.Context, w *registry.Watch) error {
	tick := time.Tick(saveInterval)
	for dirty, failing := true, false; ctx.Err() == nil; {
		clock.Await(ctx, tick)
		if dirty = w.Take().Has(c.registry.Persistent()...) || dirty; !dirty || !c.registry.Synced() {
			continue
		}
		data, err := strictjson.JoinObjects("format", goodFormat, c.registry.Save(), func(s registry.Saved) int {
			return 80 + len(s.Cluster) + len(s.Kind) + len(s.Namespace) + len(s.Source) + len(s.Object)
		})
		if err == nil {
			err = process.ReplaceFile(c.env.GoodFile, data, 0o600)
		}
		health.ReportTask(ctx, "cannot save the mesh's last valid objects", err)
		if err != nil && !failing {
			c.env.Logger.Warn("cannot save the mesh's last valid objects; retrying", "reason", err.Error())
		}
		dirty = err != nil
		failing = err != nil
	}
	return nil
}
