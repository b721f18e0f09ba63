package policyserver

import (
	"fmt"
	"maps"
	"path/filepath"
	"slices"
	"strings"

	"github.com/chancery-project/chancery/internal/text"
	"github.com/chancery-project/chancery/internal/yamldoc"
	"github.com/chancery-project/chancery/mesh/kuma"
	"github.com/chancery-project/chancery/mesh/registry"
	"github.com/chancery-project/chancery/mesh/unenforced"
	"github.com/chancery-project/chancery/policy/parse"
)

// maxFileWarnings limits the warnings that are logged for one file, and those that a status lists.
const maxFileWarnings = 100

// FileSources says which files a server reads for what, so that it can warn about an object in the wrong ones.
type FileSources struct {
	// Policy and Mesh are the paths of policy.files and mesh.files.
	Policy, Mesh []string
	// KumaOff is set if mesh.kuma.mode is off.
	KumaOff bool
	// Proxies is set if the server has the group `mesh`, and Passthrough is the value of mesh.passthrough.
	Proxies, Passthrough bool
	// Sidecars is mesh.enforceRegistryOnly.
	Sidecars bool
}

// why explains that the server does not enforce a document of a file, or returns "".
func (s FileSources) why(file string, d yamldoc.Document) string {
	kind := registry.KindOf(unenforced.MeshKinds(), registry.Typed(d))
	if s.Sidecars && unenforced.IsSidecar(d) {
		kind = registry.Sidecars
	}
	switch {
	case parse.Known(d) && !covers(s.Policy, file):
		return "this kind is read from policy.files, which does not list the file"
	case kind != nil && !covers(s.Mesh, file):
		return "this kind is read from mesh.files, which does not list the file"
	case kind != nil && kind.Group == kuma.Group && s.KumaOff:
		return "mesh.kuma.mode is off"
	case kind == registry.Sidecars:
		return ""
	}
	return unenforced.Why(d)
}

// covers reports whether a file is one of the paths or below one.
func covers(paths []string, file string) bool {
	file, _, _ = strings.Cut(file, " -> ") // a kustomize directory, and a file that it uses
	return slices.ContainsFunc(paths, func(path string) bool {
		if strings.HasPrefix(strings.ToLower(filepath.Base(path)), "kustomization") {
			path = filepath.Dir(path)
		}
		rel, err := filepath.Rel(path, file)
		return err == nil && filepath.IsLocal(rel)
	})
}

// fileWarnings holds the first warnings about a file, and their total.
type fileWarnings struct {
	first        []string
	total        int
	restrictions []string // the first warnings about objects that may restrict traffic
}

func (f *fileWarnings) add(message string, restricts bool) {
	f.total++
	if len(f.first) < maxFileWarnings {
		f.first = append(f.first, message)
	}
	if restricts && len(f.restrictions) < maxFileWarnings {
		f.restrictions = append(f.restrictions, message)
	}
}

// Review records the documents of a file that the server does not enforce, and logs those that are new. Take calls it
// for each file that it accepts.
func (w *Watcher) Review(file string, docs []yamldoc.Document, sources FileSources) {
	var current fileWarnings
	for _, d := range docs {
		if why := sources.why(file, d); why != "" {
			current.add(d.At(file)+": "+unenforced.Describe(d, why), unenforced.MayRestrict(d))
		}
	}
	w.warn(file, current)
}

// warn replaces the warnings about a file, and logs those that are new.
func (w *Watcher) warn(file string, current fileWarnings) {
	w.mu.Lock()
	defer w.mu.Unlock()
	for _, one := range current.first {
		if !slices.Contains(w.warnings[file].first, one) {
			w.config.Logger.Warn("an object in a file is not enforced", "reason", one)
		}
	}
	w.warnings[file] = current
}

// Warnings describes the objects of the loaded files that are not enforced.
func (w *Watcher) Warnings() (all []string) {
	w.mu.Lock()
	defer w.mu.Unlock()
	total := 0
	for _, file := range slices.Sorted(maps.Keys(w.warnings)) {
		one := w.warnings[file]
		all = append(all, one.first[:min(len(one.first), maxFileWarnings-len(all))]...)
		total += one.total
	}
	if total > len(all) {
		all = append(all, fmt.Sprintf("%s not enforced; `chancery policy check` lists all",
			text.Phrase(total-len(all), "more object in files is", "more objects in files are")))
	}
	return all
}

// Ignored returns those of the Warnings that concern a restriction.
func (w *Watcher) Ignored() (all []string) {
	w.mu.Lock()
	defer w.mu.Unlock()
	for _, one := range w.warnings {
		all = append(all, one.restrictions...)
	}
	return all
}
