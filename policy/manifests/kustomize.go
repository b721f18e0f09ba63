package manifests

import (
	"bytes"
	"cmp"
	"crypto/sha256"
	"fmt"
	"maps"
	"path/filepath"
	"slices"
	"strings"
	"sync"

	jsonpatch "gopkg.in/evanphx/json-patch.v4"
	"sigs.k8s.io/kustomize/api/krusty"
	"sigs.k8s.io/kustomize/api/resource"
	"sigs.k8s.io/kustomize/kyaml/filesys"

	"github.com/chancery-project/chancery/internal/yamldoc"
)

// ownGroup is the API group of tests and Workloads. No cluster knows it, so kustomizations do not list them.
const ownGroup = "chancery.dev"

// building serializes builds, because kustomize keeps its schema in global variables.
var building sync.Mutex

// A JSON patch's copy operations can double an object again and again, as aliases can.
func init() { jsonpatch.AccumulatedCopySizeLimit = yamldoc.MaxExpansion }

// build builds each kustomize directory that no other one includes. It first reads and checks all inputs into a
// snapshot, then runs kustomize on that, and last handles the files that no kustomization lists. room and visit are as
// in Read.
func (s Source) build(room int64, visit func(string)) (c Content, err error) {
	snap := &snapshot{
		FileSystem: filesys.MakeFsOnDisk(), visit: visit, room: room, data: map[string][]byte{},
		docs: map[string][]yamldoc.Document{}, included: map[string]bool{}, components: map[string]bool{},
		partial: s.Partial, lenient: map[string][]byte{}, incomplete: map[string]bool{},
	}
	for _, dir := range s.dirs {
		if root, _ := realPath(dir); snap.included[root] {
			continue
		}
		snap.entries = 0
		snap.kinds = nil
		if err := snap.addDir(dir, nil); err != nil {
			return c, fmt.Errorf("kustomize: %w", err)
		}
	}
	seen := map[[sha256.Size]byte]bool{}
	for _, dir := range s.dirs {
		root, err := realPath(dir)
		switch {
		case err != nil:
			return c, err
		case snap.included[root]: // it is built as a part of another directory
		case snap.components[root]:
			c.Skipped = append(c.Skipped, dir+" is skipped: no kustomization uses this component")
		default:
			if below(s.dirs, dir) {
				c.Notes = append(c.Notes, dir+" is built by itself: the kustomization above it does not include it")
			}
			files, err := snap.run(dir, root, seen)
			if err != nil && snap.incomplete[root] { // a patch may be for an object that was left out
				c.Skipped = append(c.Skipped,
					dir+" is built without generators, replacements and patches for missing objects")
				plain := *snap
				plain.data = maps.Clone(snap.data)
				maps.Copy(plain.data, snap.lenient)
				files, err = plain.run(dir, root, seen)
			}
			if err != nil {
				return c, fmt.Errorf("kustomize: building %s: %w", dir, err)
			}
			c.Files = append(c.Files, files...)
		}
	}
	for _, file := range s.files {
		if err := snap.unlisted(file, &c); err != nil {
			return c, err
		}
	}
	c.Skipped = append(c.Skipped, slices.Compact(slices.Sorted(slices.Values(snap.omitted)))...)
	c.Size = snap.size
	return c, nil
}

// run builds one directory. It omits the objects in seen, which another overlay built identically, and adds its own.
func (s *snapshot) run(dir, root string, seen map[[sha256.Size]byte]bool) (files []File, err error) {
	building.Lock()
	defer building.Unlock()
	defer func() {
		if p := recover(); p != nil { // the library panics on some malformed objects
			err = fmt.Errorf("malformed input: %v", p)
		}
	}()
	built, err := krusty.MakeKustomizer(krusty.MakeDefaultOptions()).Run(s, root)
	if err != nil {
		return nil, err
	}
	byFile := map[string][]yamldoc.Document{}
	lines := lineIndex{}
	size := 0
	for _, r := range built.Resources() {
		origin, err := r.GetOrigin()
		if err != nil {
			return nil, err
		}
		if origin == nil || origin.Path == "" { // a generated ConfigMap or Secret, whose content no caller needs
			continue
		}
		if err := r.SetOrigin(nil); err != nil {
			return nil, err
		}
		text, err := r.MarshalJSON()
		if err != nil {
			return nil, err
		}
		if size += len(text); size > maxBuildBytes {
			return nil, fmt.Errorf("the output is larger than %d MiB", maxBuildBytes>>20)
		}
		if sum := sha256.Sum256(text); !seen[sum] {
			seen[sum] = true
			line := lines.of(s, filepath.Join(root, origin.Path), r)
			byFile[origin.Path] = append(byFile[origin.Path], yamldoc.Document{Line: line, JSON: text})
		}
	}
	for _, path := range slices.Sorted(maps.Keys(byFile)) {
		name := filepath.Join(dir, path)
		if filepath.Dir(path) != "." { // several overlays may use the file
			name = dir + " -> " + name
		}
		files = append(files, File{name, render(byFile[path])})
	}
	return files, nil
}

// lineIndex holds the line of each object of resource files, by file and then by kind and name.
type lineIndex map[string]map[[2]string]int

// of returns the line of a built object in its file, or 1 if it is not found.
func (l lineIndex) of(s *snapshot, file string, r *resource.Resource) int {
	path, _ := realPath(file)
	if l[path] == nil {
		l[path] = map[[2]string]int{}
		for _, d := range s.docs[path] {
			l[path][[2]string{d.Kind, d.Name}] = d.Line
		}
	}
	if line := l[path][[2]string{r.GetKind(), r.GetName()}]; line > 0 {
		return line
	}
	best := yamldoc.Document{Line: 1}
	for _, d := range s.docs[path] { // it got a prefix or suffix
		if d.Kind == r.GetKind() && len(d.Name) > len(best.Name) && strings.Contains(r.GetName(), d.Name) {
			best = d
		}
	}
	return best.Line
}

// render writes each document on its line, or else on the next free one, so that messages point into the user's file.
func render(docs []yamldoc.Document) []byte {
	slices.SortStableFunc(docs, func(a, b yamldoc.Document) int { return cmp.Compare(a.Line, b.Line) })
	var b bytes.Buffer
	line := 1
	for _, d := range docs {
		for ; line < d.Line; line++ {
			b.WriteByte('\n')
		}
		fmt.Fprintf(&b, "--- %s\n", bytes.TrimSpace(d.JSON))
		line++
	}
	return b.Bytes()
}

// unlisted handles a file in a kustomize directory, unless a kustomization uses it. Its tests and Workloads are added
// to c. Kustomize would not apply its other objects, so they are left out, with a note.
func (s *snapshot) unlisted(file string, c *Content) error {
	if path, err := realPath(file); err == nil {
		if _, used := s.data[path]; used {
			return nil
		}
	}
	_, data, err := s.read(file)
	if err != nil {
		return err
	}
	docs, err := yamldoc.Read(data)
	if err != nil && bytes.Contains(data, []byte(ownGroup+"/")) {
		return located(file, err)
	}
	own := slices.DeleteFunc(slices.Clone(docs), func(d yamldoc.Document) bool { return !MeantAsOwn(d) })
	if len(own) > 0 {
		c.Files = append(c.Files, File{file, render(own)})
	}
	note := file + " is skipped: no kustomization that is built lists it"
	if len(own) > 0 {
		note = file + ": only its " + ownGroup + " documents are read: no kustomization lists it"
	}
	restricts := func(d yamldoc.Document) bool { return !MeantAsOwn(d) && mayRestrict(d.JSON) }
	switch {
	case err == nil && len(own) == len(docs): // nothing is left out
	case err != nil && mayRestrict(data), slices.ContainsFunc(docs, restricts):
		c.Skipped = append(c.Skipped, note)
	default:
		c.Notes = append(c.Notes, note)
	}
	return nil
}
