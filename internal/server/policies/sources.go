package policies

import (
	"context"
	"fmt"
	"maps"
	"slices"
	"time"

	"github.com/chancery-project/chancery/internal/yamldoc"
	"github.com/chancery-project/chancery/policy"
	"github.com/chancery-project/chancery/policy/istio"
)

// lookEvery is how soon a change of files is seen, and of the authority document.
const lookEvery = time.Second

// settle is how long files have to be quiet before a change of them counts, and mostSettles how often that is waited for: who writes a file empties
// it first, and who replaces several does so one by one.
const (
	settle      = 100 * time.Millisecond
	mostSettles = 50
)

// followFiles looks for changes of the files.
func (d *Controller) followFiles(ctx context.Context) error {
	tick := time.NewTicker(lookEvery)
	defer tick.Stop()
	ready := false
	for {
		told := look(ctx, d.files)
		if ctx.Err() != nil {
			return nil
		}
		whole := d.files.Whole()
		switch {
		case ready && told, whole && !ready:
			d.intake.Replace(sourceFiles, "", d.joined())
		case told: // what else was kept from before the restart may be in a file that is not read yet
			for _, r := range d.joined() {
				d.intake.Put(sourceFiles, r)
			}
		}
		if whole && !ready {
			ready = true
			d.attacher.Ready(sourceFiles)
		}
		select {
		case <-ctx.Done():
			return nil
		case <-tick.C:
		}
	}
}

// look has files looked at until nothing about them changes: of what is half written, something would be missing. It reports whether anything was told.
func look(ctx context.Context, w *Watcher) (told bool) {
	for n := 0; n < mostSettles && w.Look(); n++ {
		told = true
		select {
		case <-ctx.Done():
			return told
		case <-time.After(settle):
		}
	}
	return told
}

// takeFile takes what a file says. A file that is no YAML, or that has an object of which it is not known which one it is, is not taken as a whole:
// what it said before stands.
func (d *Controller) takeFile(path string, data []byte) error {
	docs, err := yamldoc.Read(data)
	if err != nil {
		if at, ok := err.(*yamldoc.Error); ok {
			return fmt.Errorf("%s:%d: %w", path, at.Line, at.Err)
		}
		return fmt.Errorf("%s: %w", path, err)
	}
	var all []ReadObjects
	for _, doc := range docs {
		if doc.Kind != "" && !istio.Known(doc) {
			continue // such as a Deployment in the same file
		}
		r := ReadObjects{Object: d.parse.ParseJSON(doc.JSON, doc.At(path)), JSON: doc.JSON}
		if r.Ref.Kind == "" || r.Ref.Name == "" {
			why := policy.Problem{Message: "kind or name is missing"}
			if len(r.Errors) > 0 {
				why = r.Errors[0]
			}
			return fmt.Errorf("%s: %s", r.Source, why)
		}
		all = append(all, r)
	}
	d.texts[path] = all
	return nil
}

func (d *Controller) fileGone(path string) { delete(d.texts, path) }

// joined returns the objects of all files, each once, and notes those that are there twice.
func (d *Controller) joined() (all []ReadObjects) {
	first := map[policy.Ref]string{}
	var twice []string
	for _, path := range slices.Sorted(maps.Keys(d.texts)) {
		for _, r := range d.texts[path] {
			if at, is := first[r.Ref]; is {
				twice = append(twice, fmt.Sprintf("%s: %s is also defined at %s, which takes precedence; remove one",
					r.Source, r.Ref, at))
				continue
			}
			first[r.Ref] = r.Source
			all = append(all, r)
		}
	}
	if was := d.twice.Swap(&twice); was == nil || !slices.Equal(*was, twice) {
		for _, t := range twice {
			d.env.Logger.Warn("a policy is defined twice in the policy files", "reason", t)
		}
	}
	return all
}
