package policy

import (
	"errors"
	"fmt"
	"path/filepath"

	"github.com/spf13/cobra"

	"github.com/chancery-project/chancery/internal/collect"
	"github.com/chancery-project/chancery/policy/manifests"
)

// fileReader lists and reads the files of one Input. It limits their total number and size.
type fileReader struct {
	stdin   *standardInput // nil if it is not available
	partial bool           // see manifests.Source

	seen  map[string]bool // the files that were read, by absolute path
	count int             // of the files that were listed
	size  int64           // of those that were read, in bytes
}

// list returns the sources that an argument names.
func (r *fileReader) list(name string) (sources []manifests.Source, err error) {
	sources = []manifests.Source{{Name: name}}
	if name != stdinName {
		if sources, err = manifests.List(name); err != nil {
			return nil, fmt.Errorf("reading policies: %w", err)
		}
	}
	r.count, err = manifests.Count(r.count, name, sources)
	if err != nil {
		return nil, fmt.Errorf("reading policies: %w", err)
	}
	if len(sources) == 0 {
		return nil, fmt.Errorf("%s has no .yaml, .yml or .json files", name)
	}
	return sources, nil
}

// content reads a source that was found under the argument name. It is empty for a file that was read before.
func (r *fileReader) content(s manifests.Source, name string) (c manifests.Content, err error) {
	room := manifests.MaxBytes - r.size
	switch {
	case name == stdinName && r.stdin == nil:
		err = errors.New("standard input is not available here")
	case name == stdinName:
		var data []byte
		if data, err = r.stdin.read(); err == nil {
			c, err = manifests.Of(stdinSource, data, room)
		}
	case !r.seen[absolute(s.Name)]:
		s.Stream = s.Name == name // such as <(helm template)
		s.Partial = r.partial
		c, err = s.Read(room, nil)
	}
	r.size += c.Size
	return c, err
}

// markRead records that a file's documents are being added, and reports whether that is the first time.
func (r *fileReader) markRead(file string) bool {
	key := absolute(file)
	first := !r.seen[key]
	r.seen = collect.Put(r.seen, key, true)
	return first
}

func absolute(file string) string {
	if path, err := filepath.Abs(file); err == nil {
		return path
	}
	return file
}

// Standard input, as an argument and in messages.
const (
	stdinName   = "-"
	stdinSource = "<stdin>"
)

// standardInput is a command's standard input. It is kept, because both sides of a diff or several tests may need it.
type standardInput struct {
	cmd  *cobra.Command
	data []byte
}

func (in *standardInput) read() (data []byte, err error) {
	for _, name := range []string{"access-log", "jwt"} {
		if f := in.cmd.Flags().Lookup(name); f != nil && f.Value.String() == stdinName {
			return nil, fmt.Errorf("standard input cannot hold both the policies and --%s; use a file for one", name)
		}
	}
	if in.data == nil {
		in.data, err = manifests.ReadAll(stdinSource, in.cmd.InOrStdin())
	}
	return in.data, err
}
