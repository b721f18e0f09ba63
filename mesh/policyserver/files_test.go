package policyserver

import (
	"bytes"
	"errors"
	"fmt"
	"log/slog"
	"maps"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"syscall"
	"testing"
	"time"

	"github.com/chancery-project/chancery/policy/manifests"
)

// watchedFiles is a fixture with a Watcher on one directory and on one file outside it.
type watchedFiles struct {
	t         *testing.T
	dir, file string
	w         *Watcher
	have      map[string]string // contents of the currently loaded files, by base name
}

func newWatchedFiles(t *testing.T) *watchedFiles {
	p := &watchedFiles{t: t, dir: t.TempDir(), file: filepath.Join(t.TempDir(), "one"), have: map[string]string{}}
	p.w = NewWatcher(FilesConfig{
		Paths: []string{p.dir, p.file}, Logger: slog.New(slog.DiscardHandler),
		Take: func(file string, data []byte) error {
			if strings.HasPrefix(string(data), "bad") {
				return fmt.Errorf("%s:1: bad", file)
			}
			p.have[filepath.Base(file)] = string(data)
			return nil
		},
		Gone: func(file string) { delete(p.have, filepath.Base(file)) },
	})
	return p
}

func (p *watchedFiles) write(name, data string) {
	p.t.Helper()
	if name != p.file {
		name = filepath.Join(p.dir, name)
	}
	if err := os.WriteFile(name, []byte(data), 0o600); err != nil {
		p.t.Fatal(err)
	}
}

func (p *watchedFiles) look(told bool, failure string, want ...string) {
	p.t.Helper()
	if got := p.w.Poll(); got != told {
		p.t.Errorf("told %t, want %t", got, told)
	}
	var have []string
	for _, name := range slices.Sorted(maps.Keys(p.have)) {
		have = append(have, name+"="+p.have[name])
	}
	if !slices.Equal(have, want) {
		p.t.Errorf("have %q, want %q", have, want)
	}
	got := strings.Join(p.w.Failures(0), "; ")
	if failure == "" != (got == "") || !strings.Contains(got, failure) {
		p.t.Errorf("trouble %q, want %q", got, failure)
	}
}

func TestFollowsFiles(t *testing.T) {
	p := newWatchedFiles(t)
	p.write("a.yaml", "1")
	p.write("b.txt", "no")
	p.write(".hidden.yaml", "no")
	if err := os.Mkdir(filepath.Join(p.dir, "folder.yaml"), 0o700); err != nil {
		t.Fatal(err)
	}
	p.look(true, p.file, "a.yaml=1")
	if p.w.Synced() {
		t.Error("whole, though a file that the config names is not there")
	}
	p.write(p.file, "x")
	p.look(true, "", "a.yaml=1", "one=x")
	if !p.w.Synced() {
		t.Error("not whole")
	}
	p.look(false, "", "a.yaml=1", "one=x")
	p.write("a.yaml", "22")
	p.write("b.yaml", "bad")
	p.look(true, "b.yaml:1: bad", "a.yaml=22", "one=x")
	p.look(false, "b.yaml:1: bad", "a.yaml=22", "one=x")
	p.write("b.yaml", "fine")
	p.look(true, "", "a.yaml=22", "b.yaml=fine", "one=x")
	if err := os.Remove(filepath.Join(p.dir, "b.yaml")); err != nil {
		t.Fatal(err)
	}
	p.look(true, "", "a.yaml=22", "one=x")
	p.write("folder.yaml/c.yaml", "within")
	p.look(true, "", "a.yaml=22", "c.yaml=within", "one=x")
}

// TestLastGood checks that a file's last good version stays loaded when the file becomes invalid or too large, or when
// a configured path disappears.
func TestLastGood(t *testing.T) {
	p := newWatchedFiles(t)
	p.write("a.yaml", "1")
	p.write(p.file, "x")
	p.look(true, "", "a.yaml=1", "one=x")
	p.write("a.yaml", "bad now")
	p.write(p.file, strings.Repeat("y", manifests.MaxFile+1))
	p.look(false, "larger than", "a.yaml=1", "one=x")
	if err := os.Remove(p.file); err != nil {
		t.Fatal(err)
	}
	p.look(false, p.file, "a.yaml=1", "one=x")
	away := p.dir + "-away"
	if err := os.Rename(p.dir, away); err != nil {
		t.Fatal(err)
	}
	p.look(false, p.dir, "a.yaml=1", "one=x")
	if err := os.Rename(away, p.dir); err != nil {
		t.Fatal(err)
	}
	p.write("a.yaml", "2")
	p.write(p.file, "z")
	p.look(true, "", "a.yaml=2", "one=z")
	if got := p.w.Failures(time.Hour); len(got) > 0 {
		t.Errorf("%q", got)
	}
}

// TestFailureLastsAsLongAsItsCause checks that a failure is reported for as long as its cause persists, also for a file
// that is configured directly, and is cleared when the file returns unchanged.
func TestFailureLastsAsLongAsItsCause(t *testing.T) {
	p := newWatchedFiles(t)
	must := func(errs ...error) {
		t.Helper()
		if err := errors.Join(errs...); err != nil {
			t.Fatal(err)
		}
	}
	volume := t.TempDir()
	linked := filepath.Join(t.TempDir(), "b")
	must(os.Symlink(volume, filepath.Join(p.dir, "team")), os.Symlink(linked, filepath.Join(p.dir, "b.yaml")))
	p.write("team/a.yaml", "1")
	p.write("b.yaml", "2")
	p.write(p.file, "x")
	all := []string{"a.yaml=1", "b.yaml=2", "one=x"}
	p.look(true, "", all...)
	for target, failure := range map[string]string{volume: "team is a broken symlink", linked: "b.yaml: no such file", p.file: "one: no such file"} {
		must(os.Rename(target, target+"-away"))
		p.look(false, failure, all...)
		must(os.Rename(target+"-away", target))
		p.look(false, "", all...)
	}
	p.write(p.file, "bad")
	p.look(false, "one:1: bad", all...)
	p.look(false, "one:1: bad", all...)
	must(os.Remove(p.file), syscall.Mkfifo(p.file, 0o600))
	p.look(false, "not a regular file", all...)
}

// TestSwappedDirectories checks that the watcher detects the symlink swap that updates a ConfigMap volume, even if file
// sizes and modification times stay the same.
func TestSwappedDirectories(t *testing.T) {
	p := newWatchedFiles(t)
	p.write(p.file, "x")
	at := time.Now().Add(-time.Hour)
	for _, v := range []string{"1", "2"} {
		dir := filepath.Join(p.dir, "..v"+v)
		if err := os.Mkdir(dir, 0o700); err != nil {
			t.Fatal(err)
		}
		if err := os.WriteFile(filepath.Join(dir, "a.yaml"), []byte(v), 0o600); err != nil {
			t.Fatal(err)
		}
		if err := os.Chtimes(filepath.Join(dir, "a.yaml"), at, at); err != nil {
			t.Fatal(err)
		}
		next := filepath.Join(p.dir, "..next")
		data := filepath.Join(p.dir, "..data")
		if err := errors.Join(os.Symlink("..v"+v, next), os.Rename(next, data)); err != nil {
			t.Fatal(err)
		}
		if err := os.Symlink("..data/a.yaml", filepath.Join(p.dir, "a.yaml")); err != nil && !os.IsExist(err) {
			t.Fatal(err)
		}
		p.look(true, "", "a.yaml="+v, "one=x")
	}
}

// TestSaysWhatCounts checks that the log states the effect of an invalid file: at startup no policy file takes effect;
// later, the file's last good version stays in effect, or the file is ignored if it has none.
func TestSaysWhatCounts(t *testing.T) {
	p := newWatchedFiles(t)
	var log bytes.Buffer
	p.w.config.Logger = slog.New(slog.NewTextHandler(&log, nil))
	said := func(want string) {
		t.Helper()
		p.w.Poll()
		if got := log.String(); strings.Count(got, "cannot load policy file") != 1 || !strings.Contains(got, want) {
			t.Errorf("want %q once, got %s", want, got)
		}
		log.Reset()
	}
	p.write(p.file, "x")
	p.write("a.yaml", "bad")
	said("at startup; no policy file takes effect until it is fixed or removed")
	p.write("a.yaml", "fine")
	p.w.Poll()
	log.Reset()
	p.write("a.yaml", "bad again")
	said("its last good version stays in effect")
	p.write("b.yaml", "bad")
	said("ignoring it")
}

// TestKustomizeDirectory checks that the watcher passes on built objects, follows inputs outside its paths, and keeps
// the last good build.
func TestKustomizeDirectory(t *testing.T) {
	p := newWatchedFiles(t)
	base, err := filepath.Rel(p.dir, t.TempDir())
	if err != nil {
		t.Fatal(err)
	}
	object := func(name string) string { return "{apiVersion: v1, kind: A, metadata: {name: " + name + "}}" }
	built := func(name string) string {
		return name[:1] + `.yaml=--- {"apiVersion":"v1","kind":"A","metadata":{"name":"` + name + `","namespace":"shop"}}` + "\n"
	}
	p.write(p.file, "x")
	p.write("a.yaml", object("a"))
	p.write("unlisted.yaml", object("u"))
	plain := []string{"a.yaml=" + object("a"), "one=x", "unlisted.yaml=" + object("u")}
	p.look(true, "", plain...)
	p.write("kustomization.yaml", "{namespace: shop, resources: [a.yaml, "+base+"]}")
	p.look(false, "has 0 kustomization files", plain...)
	p.write(base+"/b.yaml", object("b"))
	p.write(base+"/kustomization.yaml", "resources: [b.yaml]")
	p.look(true, "", built("a"), built("b"), "one=x")
	p.w.Poll()
	p.look(false, "", built("a"), built("b"), "one=x")
	p.write(base+"/b.yaml", object("b2"))
	p.look(true, "", built("a"), built("b2"), "one=x")
	p.write(base+"/b.yaml", "a: [")
	p.look(false, "b.yaml:1: invalid YAML", built("a"), built("b2"), "one=x")
	p.write("kustomization.yaml", "{namespace: shop, resources: [a.yaml]}")
	p.look(true, "", built("a"), "one=x")
	if err := os.Remove(filepath.Join(p.dir, "kustomization.yaml")); err != nil {
		t.Fatal(err)
	}
	p.look(true, "", plain...)
}
