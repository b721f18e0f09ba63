package control

import (
	"context"
	"time"

	"github.com/chancery-project/chancery/internal/task"
	"github.com/chancery-project/chancery/mesh/lastgood"
	"github.com/chancery-project/chancery/mesh/registry"
)

const (
	maxGoodBytes = 256 << 20
	saveInterval = time.Second
)

// goodFile holds the last valid objects, so that a restart does not drop a rule whose newest version is invalid.
func (c *Controller) goodFile() *lastgood.File[registry.Saved] {
	return &lastgood.File[registry.Saved]{
		Path: c.env.GoodFile, FormatKey: "format", MaxBytes: maxGoodBytes, Report: true, Logger: c.env.Logger,
		Contents: "the mesh's last valid objects", Loss: "invalid ones will close their targets",
	}
}

// restore loads the last valid objects into the registry, before the sources start.
func (c *Controller) restore() {
	var all []registry.Saved
	loaded := c.goodFile().Load(func(s registry.Saved) {
		if c.registry.Restorable(s) {
			all = append(all, s)
		}
	})
	if loaded {
		c.registry.Restore(all)
		c.restored.Store(true)
	}
}

// save keeps the file current from when every source has synced, until ctx is canceled.
func (c *Controller) save(ctx context.Context, w *registry.Watch) error {
	first := true
	changed := func() bool {
		if !c.registry.Synced() {
			return false
		}
		changed := w.Take().Has(c.registry.Persistent()...) || first
		first = false
		return changed
	}
	return c.goodFile().Keep(ctx, task.Loop{Every: saveInterval, Delayed: true}, changed, c.registry.Save)
}
