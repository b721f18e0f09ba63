// Package manifests decides which files a path stands for and reads them within fixed limits. It builds kustomize
// directories from local files.
//
// Commands and the server both use it, so that the objects that were checked are the objects that are enforced.
package manifests

import (
	"errors"
	"fmt"
	"io"
	"maps"
	"path/filepath"
	"slices"

	"github.com/chancery-project/chancery/internal/infile"
	"github.com/chancery-project/chancery/internal/yamldoc"
)

// Limits on what one command or server reads. Aliases count towards MaxBytes with their expanded size.
const (
	MaxFile  = yamldoc.MaxFile
	MaxFiles = yamldoc.MaxFiles
	MaxBytes = 256 << 20
)

// Source is read as a whole: one file, or all kustomize directories below a path.
type Source struct {
	Name string
	// Stream lets the file be an inherited pipe, which can be read only once and may block.
	Stream bool
	// Partial builds kustomizations without their remote resources and Helm charts, which are otherwise errors.
	Partial bool

	dirs  []string // the kustomize directories
	files []string // the manifests in and below them
}

// Content is the result of reading a Source.
type Content struct {
	// Files are YAML files for yamldoc.Read. A build has one for each resource file, in which each object starts on the
	// same line as in that file.
	Files []File
	// Skipped describes what was left out and may hold a restriction. Notes describe the rest, and nested builds.
	Skipped, Notes []string
	// Size counts towards MaxBytes.
	Size int64
}

// File is the name and text of a manifest.
type File struct {
	Name string
	Data []byte
}

// List returns the sources that a file or directory stands for: the files of yamldoc.Files, except that those in
// or below a directory with a kustomization form one source. A kustomization file stands for its directory.
func List(path string) ([]Source, error) {
	files, err := yamldoc.Files(path, kustomizationNames...)
	if err != nil {
		return nil, err
	}
	if len(files) == 1 && files[0] == path && isKustomization(path) {
		return List(filepath.Dir(path))
	}
	dirs := map[string]bool{}
	for _, f := range files {
		if isKustomization(f) {
			dirs[filepath.Dir(f)] = true
		}
	}
	var all []Source
	built := Source{Name: "kustomize " + filepath.Clean(path), dirs: slices.Sorted(maps.Keys(dirs))}
	for _, f := range files {
		if below(built.dirs, f) {
			built.files = append(built.files, f)
		} else {
			all = append(all, Source{Name: f})
		}
	}
	if len(built.dirs) > 0 {
		all = append(all, built)
	}
	return all, nil
}

// below reports whether a path lies below one of the sorted directories.
func below(dirs []string, path string) bool {
	for filepath.Dir(path) != path && filepath.Base(path) != ".." {
		path = filepath.Dir(path)
		if _, found := slices.BinarySearch(dirs, path); found {
			return true
		}
	}
	return false
}

// Count returns have, the number of files so far, plus the files of a path's sources. It is an error if that exceeds
// MaxFiles.
func Count(have int, path string, sources []Source) (int, error) {
	total := have
	for _, s := range sources {
		total += len(s.Listed())
	}
	if total > MaxFiles {
		return have, fmt.Errorf("%s: its files bring the total above %d; put several objects in one file",
			path, MaxFiles)
	}
	return total, nil
}

// Builds reports whether the source consists of kustomize directories.
func (s Source) Builds() bool { return s.dirs != nil }

// Listed returns the files that List found for the source.
func (s Source) Listed() []string {
	if !s.Builds() {
		return []string{s.Name}
	}
	return s.files
}

// Read reads the source, given that room bytes of MaxBytes are left. Before it depends on a file, which need not exist,
// it calls visit, unless that is nil. The result stays the same until one of those files or Listed changes.
func (s Source) Read(room int64, visit func(file string)) (Content, error) {
	if visit == nil {
		visit = func(string) {}
	}
	if s.Builds() {
		return s.build(room, visit)
	}
	visit(s.Name)
	data, err := readFile(s.Name, s.Stream)
	if err != nil {
		return Content{}, err
	}
	return Of(s.Name, data, room)
}

// Of returns the content of a file that has been read, given that room bytes of MaxBytes are left.
func Of(name string, data []byte, room int64) (Content, error) {
	size := int64(len(data) + yamldoc.Expansion(data))
	if size > room {
		return Content{}, fmt.Errorf("%s: all files together exceed %d MiB; remove unneeded objects", name,
			MaxBytes>>20)
	}
	return Content{Files: []File{{name, data}}, Size: size}, nil
}

// ReadAll reads up to MaxFile bytes. More is an error.
func ReadAll(name string, r io.Reader) ([]byte, error) {
	data, err := infile.ReadAll(name, r, MaxFile)
	if _, ok := errors.AsType[*infile.TooLargeError](err); ok {
		return nil, fmt.Errorf("%s: larger than %d MiB; split it into several files", name, MaxFile>>20)
	}
	return data, err
}

func readFile(name string, stream bool) ([]byte, error) {
	open := infile.OpenRegular
	if stream {
		open = infile.Open
	}
	f, err := open(name)
	if err != nil {
		return nil, err
	}
	defer f.Close()
	return ReadAll(name, f)
}
