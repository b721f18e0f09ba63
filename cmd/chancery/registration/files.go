package registration

import (
	"fmt"
	"io"
	"os"
	"path/filepath"
	"slices"
	"strings"

	"github.com/chancery-project/chancery/internal/infile"
	"github.com/chancery-project/chancery/machine/regfile"
)

// expand replaces each directory with the files below it. A directory without any is an error, because --prune would
// then delete its registrations.
func expand(names []string) (files []string, _ error) {
	for _, name := range names {
		if info, err := os.Stat(name); name == "-" || err != nil || !info.IsDir() { // reading it reports the error
			files = append(files, name)
			continue
		}
		found, err := filesBelow(name, nil)
		if err != nil {
			return nil, err
		} else if len(found) == 0 {
			return nil, fmt.Errorf("directory %s has no .yaml, .yml or .json file", name)
		}
		files = append(files, found...)
	}
	return files, nil
}

// filesBelow returns the YAML and JSON files below dir. It follows links, and skips hidden entries such as .git.
// parents are the resolved directories above dir, by which it detects a cycle of links.
func filesBelow(dir string, parents []string) (files []string, _ error) {
	resolved, err := filepath.EvalSymlinks(dir)
	if err != nil || slices.Contains(parents, resolved) {
		return nil, err
	}
	entries, err := os.ReadDir(dir)
	for _, e := range entries {
		path := filepath.Join(dir, e.Name())
		switch info, err := os.Stat(path); {
		case strings.HasPrefix(e.Name(), "."):
		case err != nil: // such as a broken link, which may stand for a directory
			return nil, err
		case info.IsDir():
			below, err := filesBelow(path, append(parents, resolved))
			if err != nil {
				return nil, err
			}
			files = append(files, below...)
		case slices.Contains([]string{".yaml", ".yml", ".json"}, strings.ToLower(filepath.Ext(path))):
			files = append(files, path)
		}
	}
	return files, err
}

// read parses all files into one list of registrations. parents maps SPIRE's parent IDs to machines or groups.
func (a *applyFlags) read(stdin io.Reader, parents map[string]regfile.Target) (*regfile.File, error) {
	var all regfile.Input
	for _, name := range a.files {
		data, err := infile.ReadOrStdin(name, stdin, regfile.MaxSize)
		if err != nil {
			return nil, err
		} else if name == "-" {
			name = "standard input"
		}
		prefix := ""
		if len(a.files) > 1 {
			prefix = strings.ToValidUTF8(name, "?") + ", "
		}
		if err := all.Add(prefix, data); err != nil {
			return nil, fmt.Errorf("%s: %w", name, err)
		}
	}
	return all.Convert(parents)
}
