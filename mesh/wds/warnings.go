package wds

import (
	"cmp"
	"context"
	"fmt"
	"maps"
	"slices"
	"strings"
	"sync"

	"github.com/chancery-project/chancery/internal/text"
	"github.com/chancery-project/chancery/mesh/registry"
)

// Limits of Warnings. The first keeps one namespace from hiding the others.
const maxWarningsPerNamespace, maxWarnings = 10, 1000

type warning struct{ namespace, text string }

// warnings holds the messages about what a view leaves out or makes fail. They are grouped by step: the part of a
// rebuild that handles one pod, one Service, one namespace's quota, all Gateways or all entries.
type warnings struct {
	pending []warning // of the running step

	mu    sync.Mutex // guards found
	found map[registry.Key][]warning
}

// finish ends a step. Its warnings replace those that it gave before.
func (w *warnings) finish(step registry.Key) {
	w.mu.Lock()
	defer w.mu.Unlock()
	w.found[step] = w.pending
	if w.pending == nil {
		delete(w.found, step)
	}
	w.pending = nil
}

// add adds a warning about an object to the running step.
func (w *warnings) add(o *registry.Object, format string, args ...any) {
	text := fmt.Sprintf("ztunnel: %s %s: %.500s", o.Kind.Kind, o.Name, fmt.Sprintf(format, args...))
	w.pending = append(w.pending, warning{cmp.Or(o.Namespace, o.Name.Name), text})
}

// Warnings describes what the views of all clusters leave out or make fail. It waits until the views of the synced
// clusters are built.
func (s *Server) Warnings(ctx context.Context) (texts []string, _ error) {
	for _, cluster := range s.config.Registry.Clusters() {
		if cluster == registry.Files && len(s.config.Registry.Clusters()) > 1 {
			continue
		}
		if slices.Contains(s.config.Registry.Unsynced(), cluster) {
			texts = append(texts, "ztunnel: the view of cluster "+cluster+" is not built yet")
			continue
		}
		b, err := s.builderOf(cluster)
		if err != nil {
			return nil, err
		}
		if _, ok := awaitBuilt(ctx, &b.table); !ok {
			return nil, fmt.Errorf("the view of cluster %s is not built yet", cluster)
		}
	}
	all := map[warning]bool{}
	s.mu.Lock()
	for _, b := range s.builders {
		b.warnings.mu.Lock()
		for _, found := range b.warnings.found {
			for _, w := range found {
				all[w] = true
			}
		}
		b.warnings.mu.Unlock()
	}
	s.mu.Unlock()
	omitted := len(all)
	counts := map[string]int{}
	byText := func(x, y warning) int { return strings.Compare(x.text, y.text) }
	for _, w := range slices.SortedFunc(maps.Keys(all), byText) {
		counts[w.namespace]++
		if counts[w.namespace] <= maxWarningsPerNamespace && len(texts) < maxWarnings {
			texts = append(texts, w.text)
			omitted--
		}
	}
	if omitted > 0 {
		texts = append(texts, "ztunnel: "+text.Count(omitted, "more warning"))
	}
	return texts, nil
}
