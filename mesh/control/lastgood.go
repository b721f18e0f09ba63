package control

import (
	"context"
	"log/slog"
	"time"

	"github.com/chancery-project/chancery/internal/task"
	"github.com/chancery-project/chancery/mesh/lastgood"
	"github.com/chancery-project/chancery/mesh/registry"
)

const (
	maxGoodBytes = 256 << 20
	saveInterval = time.Second
)

// savedObjects keeps the last valid objects in a file, so that a restart does not drop a rule whose newest version is
// invalid.
type savedObjects struct {
	registry *registry.Registry
	file     *lastgood.File[registry.Saved]
}

func newSavedObjects(r *registry.Registry, path string, logger *slog.Logger) *savedObjects {
	return &savedObjects{r, &lastgood.File[registry.Saved]{
		Path: path, FormatKey: "format", MaxBytes: maxGoodBytes, Report: true, Logger: logger,
		Contents: "the mesh's last valid objects", Loss: "invalid ones will close their targets",
	}}
}

// restore loads the last valid objects into the registry, before the sources start.
func (s *savedObjects) restore() (loaded bool) {
	var all []registry.Saved
	loaded = s.file.Load(func(o registry.Saved) {
		if s.registry.Restorable(o) {
			all = append(all, o)
		}
	})
	if loaded {
		s.registry.Restore(all)
	}
	return loaded
}

// save keeps the file current from when every source has synced, until ctx is canceled.
func (s *savedObjects) save(ctx context.Context, w *registry.Watch) error {
	first := true
	changed := func() bool {
		if !s.registry.Synced() {
			return false
		}
		changed := w.Take().Has(s.registry.Persistent()...) || first
		first = false
		return changed
	}
	return s.file.Keep(ctx, task.Loop{Every: saveInterval, Delayed: true}, changed, s.registry.Save)
}
