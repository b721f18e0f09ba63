package policyserver

import (
	"context"
	"fmt"
	"log/slog"
	"maps"
	"slices"
	"sync/atomic"
	"time"

	"github.com/chancery-project/chancery/internal/task"
	"github.com/chancery-project/chancery/internal/yamldoc"
	"github.com/chancery-project/chancery/mesh/policyserver/watch"
	"github.com/chancery-project/chancery/mesh/registry"
	"github.com/chancery-project/chancery/policy"
	"github.com/chancery-project/chancery/policy/parse"
)

// fileSource passes the objects of policy.files to the intake.
type fileSource struct {
	watcher *Watcher
	parser  parse.Parser
	intake  *Intake
	sources FileSources
	logger  *slog.Logger

	objects    map[string][]watch.Read  // by path; owned by run
	duplicates atomic.Pointer[[]string] // describes the objects that the files define twice
}

func newFileSource(paths []string, env Env, parser parse.Parser, in *Intake) *fileSource {
	f := &fileSource{
		parser: parser, intake: in, sources: env.MeshFiles, logger: env.Logger, objects: map[string][]watch.Read{},
	}
	f.sources.Policy = paths
	f.watcher = NewWatcher(FilesConfig{Paths: paths, Take: f.take, Gone: f.drop, Logger: env.Logger})
	return f
}

// run polls the policy files, and passes their objects to the intake. Until every file has been loaded once, it
// only adds objects and removes none.
func (f *fileSource) run(ctx context.Context) error {
	loaded := false
	return task.Loop{Every: pollInterval}.Run(ctx, task.Do(func() {
		changed := f.watcher.pollUntilSettled(ctx)
		switch {
		case ctx.Err() != nil: // the files may not have settled
		case !loaded && f.watcher.Synced():
			f.intake.Replace(sourceFiles, "", f.merged())
			f.intake.markSynced(sourceFiles)
			loaded = true
		case loaded && changed:
			f.intake.Replace(sourceFiles, "", f.merged())
		case changed: // other restored objects may be in a file that has not loaded yet
			for _, r := range f.merged() {
				f.intake.Put(sourceFiles, r)
			}
		}
	}))
}

// take parses a file. Invalid YAML, or an object without a kind or name, rejects the whole file, and its previous
// contents stay in effect.
func (f *fileSource) take(path string, data []byte) error {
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
		r := watch.Read{Object: f.parser.ParseJSON(doc.JSON, doc.At(path)), JSON: doc.JSON}
		if r.Ref.Kind == "" || r.Ref.Name == "" {
			why := policy.Problem{Message: "kind or name is missing"}
			if len(r.Errors) > 0 {
				why = r.Errors[0]
			}
			return fmt.Errorf("%s: %s", r.Source, why)
		}
		all = append(all, r)
	}
	f.objects[path] = all
	f.watcher.Review(path, docs, f.sources)
	return nil
}

// merged returns the objects of all files, and records and drops duplicates.
func (f *fileSource) merged() (all []watch.Read) {
	first := map[policy.Ref]string{}
	var duplicates []string
	for _, path := range slices.Sorted(maps.Keys(f.objects)) {
		for _, r := range f.objects[path] {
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
	if was := f.duplicates.Swap(&duplicates); was == nil || !slices.Equal(*was, duplicates) {
		for _, t := range duplicates {
			f.logger.Warn("a policy is defined twice in the policy files", "reason", t)
		}
	}
	return all
}

// drop forgets the objects of a file.
func (f *fileSource) drop(path string) { delete(f.objects, path) }

// failures lists the files that have failed to load for at least minAge, and the objects that are defined twice.
func (f *fileSource) failures(minAge time.Duration) []string {
	all := f.watcher.Failures(minAge)
	if len(all) == 0 && !f.watcher.Synced() {
		all = append(all, "files: not synced yet")
	}
	if duplicates := f.duplicates.Load(); duplicates != nil {
		all = append(all, *duplicates...)
	}
	return all
}
