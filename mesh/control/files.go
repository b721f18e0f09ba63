package control

import (
	"context"
	"fmt"
	"maps"
	"slices"
	"sync"
	"sync/atomic"

	"github.com/chancery-project/chancery/internal/yamldoc"
	"github.com/chancery-project/chancery/mesh/kuma"
	"github.com/chancery-project/chancery/mesh/policyserver"
	"github.com/chancery-project/chancery/mesh/registry"
	"github.com/chancery-project/chancery/mesh/unenforced"
	"github.com/chancery-project/chancery/policy/lint"
)

// fileSource passes the objects of mesh.files to the registry.
type fileSource struct {
	settings    *Settings
	registry    *registry.Registry
	policyFiles []string // the paths of policy.files
	watcher     *policyserver.Watcher

	objects     map[string][]*registry.Object // by path; owned by run
	checkInputs sync.Map                      // the pods and Services of each path, as a *policyserver.CheckInput
	duplicates  atomic.Pointer[[]string]      // describes the objects that the files define more than once
}

func newFileSource(s *Settings, env Env, r *registry.Registry) *fileSource {
	f := &fileSource{settings: s, registry: r, policyFiles: env.PolicyFiles, objects: map[string][]*registry.Object{}}
	f.watcher = policyserver.NewWatcher(policyserver.FilesConfig{
		Paths: s.config.Files, Take: f.take, Gone: f.drop, Logger: env.Logger,
	})
	return f
}

// run follows the files until ctx is canceled.
func (f *fileSource) run(ctx context.Context) error { return f.watcher.Watch(ctx, f.apply) }

// take records the objects of a file. After an error, the file's previous objects stay.
func (f *fileSource) take(path string, data []byte) error {
	all, err := f.read(path, data)
	if err == nil {
		f.objects[path] = all
	}
	return err
}

// drop forgets the objects of a file.
func (f *fileSource) drop(path string) {
	delete(f.objects, path)
	f.checkInputs.Delete(path)
}

// apply passes the objects of all files to the registry.
func (f *fileSource) apply() {
	var all []*registry.Object
	for _, path := range slices.Sorted(maps.Keys(f.objects)) {
		all = append(all, f.objects[path]...)
	}
	f.duplicates.Store(new(f.registry.ReplaceFiles(all)))
}

// read returns the registry's objects in a file, and records those that are not enforced. A restriction whose kind
// is misspelled is decoded as the kind that was meant.
func (f *fileSource) read(path string, data []byte) ([]*registry.Object, error) {
	docs, err := yamldoc.Read(data)
	if err != nil {
		return nil, fmt.Errorf("%s: %w", path, err)
	}
	all, err := f.registry.ReadDocuments(path, f.settings.fileNamespace(), docs)
	for _, d := range docs { // a typo in the kind of a restriction must not remove it
		d = registry.Typed(d)
		kind := unenforced.Misspelled(f.registry.Kinds(), d)
		restricts := kind != nil && kind.Close != nil
		if restricts && d.Name != "" && registry.KindOf(f.registry.Kinds(), d) == nil {
			o := registry.DecodeDocument(registry.Files, kind, d, f.settings.fileNamespace())
			o.Source = d.At(path)
			all = append(all, o)
		}
	}
	if err == nil {
		sources := f.settings.FileSources()
		sources.Policy = f.policyFiles
		f.watcher.Review(path, docs, sources)
		in := new(policyserver.CheckInput)
		for _, d := range docs {
			in.AddDocument(d, f.settings.fileNamespace())
		}
		f.checkInputs.Store(path, in)
	}
	return append(all, f.settings.kumaSelectors(docs)...), err
}

// kumaSelectors returns a valid file's Services as objects of the kind kuma.Selectors. The registry itself decodes each
// document as only one kind.
func (s *Settings) kumaSelectors(docs []yamldoc.Document) (all []*registry.Object) {
	if !s.config.Kuma.On() {
		return nil
	}
	for _, d := range docs {
		if d.Kind == "Service" && d.Group() == "" {
			all = append(all, registry.Decode(registry.Files, kuma.Selectors, d.JSON, s.fileNamespace()))
		}
	}
	return all
}

// addCheckInput adds the pods and Services of the files, and the warnings about their other objects.
func (f *fileSource) addCheckInput(in *policyserver.CheckInput) {
	for _, value := range f.checkInputs.Range {
		ofFile := value.(*policyserver.CheckInput)
		in.Objects = append(in.Objects, ofFile.Objects...)
		in.Warnings = append(in.Warnings, ofFile.Warnings...)
	}
	in.Warn(lint.Ignored, f.watcher.Warnings()...)
}
