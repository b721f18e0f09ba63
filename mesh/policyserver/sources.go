package policyserver

import (
	"context"
	"fmt"
	"maps"
	"slices"
	"time"

	"github.com/chancery-project/chancery/internal/clock"
	"github.com/chancery-project/chancery/internal/task"
	"github.com/chancery-project/chancery/internal/yamldoc"
	"github.com/chancery-project/chancery/mesh/policyserver/watch"
	"github.com/chancery-project/chancery/mesh/registry"
	"github.com/chancery-project/chancery/policy"
	"github.com/chancery-project/chancery/policy/parse"
)

// pollInterval is how often files and the authority document are checked.
const pollInterval = time.Second

// Writers truncate a file first, and replace several files one by one. So changed files apply only once they have not
// changed for settle. After mostSettles such waits, they apply anyway.
const (
	settle      = 100 * time.Millisecond
	mostSettles = 50
)

// followFiles polls the policy files, and passes their objects to the intake. Until every file has been loaded once, it
// only adds objects and removes none.
func (d *Controller) followFiles(ctx context.Context) error {
	ready := false
	return task.Loop{Every: pollInterval}.Run(ctx, task.Do(func() {
		changed := d.files.pollUntilSettled(ctx)
		switch {
		case ctx.Err() != nil: // the files may not have settled
		case !ready && d.files.Synced():
			d.intake.Replace(sourceFiles, "", d.joined())
			d.intake.ready(sourceFiles)
			ready = true
		case ready && changed:
			d.intake.Replace(sourceFiles, "", d.joined())
		case changed: // other restored objects may be in a file that has not loaded yet
			for _, r := range d.joined() {
				d.intake.Put(sourceFiles, r)
			}
		}
	}))
}

// Watch polls until ctx is canceled. It calls apply once every file has been loaded, and after each later change has
// settled.
func (w *Watcher) Watch(ctx context.Context, apply func()) error {
	ready := false
	return task.Loop{Every: pollInterval}.Run(ctx, task.Do(func() {
		due := w.pollUntilSettled(ctx)
		if !ready {
			due = w.Synced()
		}
		if due && ctx.Err() == nil {
			ready = true
			apply()
		}
	}))
}

// pollUntilSettled polls until the files stop changing, because a half-written file would lack policies. It reports
// whether anything changed.
func (w *Watcher) pollUntilSettled(ctx context.Context) (changed bool) {
	for n := 0; n < mostSettles && w.Poll(); n++ {
		changed = true
		if !clock.Sleep(ctx, settle) {
			break
		}
	}
	return changed
}

// takeFile parses a file. Invalid YAML, or an object without a kind or name, rejects the whole file, and its previous
// contents stay in effect.
func (d *Controller) takeFile(path string, data []byte) error {
	docs, err := yamldoc.Read(data)
	if err != nil {
		if at, ok := err.(*yamldoc.Error); ok {
			return fmt.Errorf("%s:%d: %w", path, at.Line, at.Err)
		}
		return fmt.Errorf("%s: %w", path, err)
	}
	var all []watch.Read
	for _, doc := range docs {
		hasKind := doc.Kind != "" || (doc.APIVersion == "" && registry.Typed(doc).Kind != "")
		if hasKind && !parse.Known(doc) {
			continue // such as a Deployment in the same file
		}
		r := watch.Read{Object: d.parse.ParseJSON(doc.JSON, doc.At(path)), JSON: doc.JSON}
		if r.Ref.Kind == "" || r.Ref.Name == "" {
			why := policy.Problem{Message: "kind or name is missing"}
			if len(r.Errors) > 0 {
				why = r.Errors[0]
			}
			return fmt.Errorf("%s: %s", r.Source, why)
		}
		all = append(all, r)
	}
	d.fileObjects[path] = all
	d.review(path, docs)
	return nil
}

func (d *Controller) fileGone(path string) { delete(d.fileObjects, path) }

// joined returns the objects of all files, and records and drops duplicates.
func (d *Controller) joined() (all []watch.Read) {
	first := map[policy.Ref]string{}
	var duplicates []string
	for _, path := range slices.Sorted(maps.Keys(d.fileObjects)) {
		for _, r := range d.fileObjects[path] {
			if at, is := first[r.Ref]; is {
				duplicates = append(duplicates,
					fmt.Sprintf("%s: %s is also defined at %s, which takes precedence; remove one",
						r.Source, r.Ref, at))
				continue
			}
			first[r.Ref] = r.Source
			all = append(all, r)
		}
	}
	if was := d.duplicates.Swap(&duplicates); was == nil || !slices.Equal(*was, duplicates) {
		for _, t := range duplicates {
			d.env.Logger.Warn("a policy is defined twice in the policy files", "reason", t)
		}
	}
	return all
}
