package svidfiles

import (
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"sync"
	"sync/atomic"
	"syscall"
	"testing"
	"testing/synctest"

	"github.com/chancery-project/chancery/internal/durable"
	"github.com/chancery-project/chancery/internal/durable/durabletest"
	"github.com/chancery-project/chancery/internal/sys"
	"github.com/chancery-project/chancery/internal/testenv"
	"github.com/chancery-project/chancery/trust/pki/pkitest"
)

var private = pkitest.Must(ParseAccess("", "", ""))

func must(t *testing.T, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}

func wantError(t *testing.T, err error, text string) {
	t.Helper()
	if err == nil || !strings.Contains(err.Error(), text) {
		t.Errorf("got error %v; want one with %q", err, text)
	}
}

// setOf returns a set whose files all hold the text.
func setOf(text string) []file {
	data := []byte(text)
	return []file{{name: chainFile, data: data}, {name: keyFile, data: data, secret: true}, {name: rootsFile, data: data}}
}

func newDirectory(t *testing.T, path string, a Access) *directory {
	d := &directory{path: path, access: a}
	t.Cleanup(d.close)
	return d
}

// readSet returns the text that all files of a set hold, or "" if none exists.
func readSet(dir string) (string, error) {
	var texts []string
	for _, f := range setOf("") {
		data, err := os.ReadFile(filepath.Join(dir, f.name))
		if err != nil && !errors.Is(err, fs.ErrNotExist) {
			return "", err
		}
		texts = append(texts, string(data))
	}
	if texts = slices.Compact(texts); len(texts) > 1 {
		return "", fmt.Errorf("mixed set: %q", texts)
	}
	return texts[0], nil
}

func wantSet(t *testing.T, dir string, texts ...string) {
	t.Helper()
	if got, err := readSet(dir); err != nil || !slices.Contains(texts, got) {
		t.Errorf("the set is %q (%v); want one of %q", got, err, texts)
	}
}

// wantNames checks a directory's entries, with "..set" for each set.
func wantNames(t *testing.T, dir, want string) {
	t.Helper()
	var names []string
	for _, e := range pkitest.Must(os.ReadDir(dir)) {
		names = append(names, setName.ReplaceAllString(e.Name(), "..set"))
	}
	if got := strings.Join(names, " "); got != want {
		t.Errorf("the directory has %q; want %q", got, want)
	}
}

const oneSet = "..data ..set bundle.pem svid.pem svid_key.pem"

func TestInvariant6ReaderNeverSeesAMixedSet(t *testing.T) {
	d := newDirectory(t, t.TempDir(), private)
	defer durabletest.WithoutSyncs(d.path)()
	must(t, d.write(setOf("0")))
	var stop atomic.Bool
	var reads atomic.Int64
	var wg sync.WaitGroup
	wg.Go(func() {
		for !stop.Load() && !t.Failed() {
			// The names that programs open must lead to one set whenever no swap comes between them.
			before, _ := os.Readlink(d.join(currentLink))
			text, err := readSet(d.path)
			if after, _ := os.Readlink(d.join(currentLink)); before == after && (err != nil || text == "") {
				t.Errorf("read %q: %v", text, err)
			}
			// A reader that resolves the link once gets one set, however many swaps follow, or finds it removed.
			for _, f := range setOf("") {
				data, err := os.ReadFile(d.join(before, f.name))
				first, gone := os.ReadFile(d.join(before, chainFile))
				if err == nil && gone == nil && (len(data) == 0 || string(data) != string(first)) {
					t.Errorf("%s has %q and %q", before, data, first)
				}
			}
			reads.Add(1)
		}
	})
	for i := 1; (i < 300 || reads.Load() < 300) && !t.Failed(); i++ {
		if err := d.write(setOf(strconv.Itoa(i))); err != nil {
			t.Error(err)
		}
	}
	stop.Store(true)
	wg.Wait()
	wantNames(t, d.path, "..data ..set ..set bundle.pem svid.pem svid_key.pem")
}

// TestEachStepFails fails each step of a first and a later write, alone as an I/O error or with all that follow as a
// crash.
func TestEachStepFails(t *testing.T) {
	for _, old := range []string{"", "old"} {
		for _, crash := range []bool{false, true} {
			at := 0
			for failEachStep(t, old, at, crash) {
				at++
			}
			if at < 15 {
				t.Errorf("only %d steps were tried", at)
			}
		}
	}
}

func failEachStep(t *testing.T, old string, at int, crash bool) (failed bool) {
	d := newDirectory(t, t.TempDir(), private)
	restore := durabletest.WithoutSyncs(d.path)
	if old != "" {
		must(t, d.write(setOf(old)))
	}
	restore()
	steps := 0
	restore = durable.Inject(d.path, func(s durable.Step, do func(int) error) error {
		wantSet(t, d.path, old, "new")
		if steps++; steps-1 == at || (crash && steps > at) {
			if failed = true; s.Kind == durable.Write {
				must(t, do(1))
			}
			return syscall.EIO
		}
		if s.Kind == durable.Sync || s.Kind == durable.SyncDir {
			return nil
		}
		return do(-1)
	})
	err := d.write(setOf("new"))
	restore()
	if failed != (err != nil) {
		t.Errorf("step %d failed: %t, but write returned %v", at, failed, err)
	}
	wantSet(t, d.path, old, "new")
	d.close()
	defer durabletest.WithoutSyncs(d.path)()
	must(t, d.write(setOf("new")))
	must(t, d.sweep())
	wantSet(t, d.path, "new")
	wantNames(t, d.path, oneSet)
	return failed
}

func TestSetIsSyncedBeforeTheSwap(t *testing.T) {
	d := newDirectory(t, t.TempDir(), private)
	unsynced := map[string]bool{}
	defer durable.Inject(d.path, func(s durable.Step, do func(int) error) error {
		switch s.Kind {
		case durable.Sync, durable.SyncDir:
			delete(unsynced, s.Path)
		case durable.Write:
			unsynced[s.Path] = true
		case durable.Rename:
			if len(unsynced) > 0 {
				t.Errorf("not synced before the swap: %v", unsynced)
			}
			fallthrough
		default:
			unsynced[filepath.Dir(s.Path)] = true
		}
		return do(-1)
	})()
	must(t, d.write(setOf("a")))
	if len(unsynced) > 0 {
		t.Errorf("not synced on return: %v", unsynced)
	}
}

func TestModesAndGroup(t *testing.T) {
	gid := os.Getgid()
	if testenv.IsRoot() {
		gid = 4242
	}
	for _, c := range []struct {
		mode, keyMode, group string
		dir, public, secret  fs.FileMode
	}{
		{"", "", "", 0o700, 0o600, 0o600},
		{"", "", strconv.Itoa(gid), 0o750, 0o640, 0o640},
		{"644", "0400", strconv.Itoa(gid), 0o755, 0o644, 0o400},
	} {
		for _, mask := range []int{0, 0o277} {
			top := t.TempDir()
			d := newDirectory(t, filepath.Join(top, "a", "b"), pkitest.Must(ParseAccess(c.mode, c.keyMode, c.group)))
			restore := durable.Inject(top, func(s durable.Step, do func(int) error) error {
				err := do(-1)
				for _, key := range pkitest.Must(filepath.Glob(d.join(setPrefix+"*", keyFile))) {
					info := pkitest.Must(os.Stat(key))
					id, _ := sys.IDOf(info)
					if info.Mode()&0o007 != 0 || (info.Mode()&0o070 != 0 && int(id.GID) != gid) {
						t.Errorf("after %s the key has mode %v and group %d", s.Kind, info.Mode(), id.GID)
					}
				}
				return err
			})
			old := syscall.Umask(mask)
			err := d.write(setOf("a"))
			syscall.Umask(old)
			restore()
			must(t, err)
			must(t, d.access.checkReachable(d.path))
			for name, want := range map[string]fs.FileMode{
				"..": c.dir, ".": c.dir, currentLink: c.dir, chainFile: c.public, keyFile: c.secret,
			} {
				info := pkitest.Must(os.Stat(d.join(name)))
				if id, _ := sys.IDOf(info); info.Mode().Perm() != want || (c.group != "" && int(id.GID) != gid) {
					t.Errorf("%+v, umask %04o: %s has mode %v and group %d", c, mask, name, info.Mode(), id.GID)
				}
			}
			d.access = private // new permissions apply although the content is the same
			must(t, d.write(setOf("a")))
			if mode := pkitest.Must(os.Stat(d.join(keyFile))).Mode(); mode != 0o600 {
				t.Errorf("the key kept mode %v", mode)
			}
		}
	}
}

func TestInvalidAccess(t *testing.T) {
	for _, c := range [][4]string{
		{"", "0644", "", "--key-mode"}, {"", "660", "", "--key-mode"}, {"0666", "", "", "--mode"},
		{"rw", "", "", "--mode"}, {"0", "", "", "--mode"}, {"4644", "", "", "--mode"}, {"", "", "-1", "--group"},
	} {
		_, err := ParseAccess(c[0], c[1], c[2])
		wantError(t, err, "invalid "+c[3])
	}
	dir := t.TempDir()
	must(t, os.Chmod(dir, 0o700))
	wantError(t, pkitest.Must(ParseAccess("", "", "4242")).checkReachable(dir), "keeps out")
}

func TestForeignFilesAreRefused(t *testing.T) {
	for _, name := range []string{chainFile, keyFile, currentLink, nextLink} {
		for kind, create := range map[string]func(string) error{
			"file":      func(p string) error { return os.WriteFile(p, []byte("mine"), 0o644) },
			"link":      func(p string) error { return os.Symlink("..2026_01_01", p) },
			"directory": func(p string) error { return os.Mkdir(p, 0o755) },
		} {
			d := newDirectory(t, t.TempDir(), private)
			must(t, create(d.join(name)))
			before := pkitest.Must(os.Lstat(d.join(name)))
			wantError(t, d.write(setOf("a")), d.join(name)+" already exists and was not created by this command")
			_ = d.sweep()
			if after, err := os.Lstat(d.join(name)); err != nil || !os.SameFile(before, after) {
				t.Errorf("%s as a %s was replaced", name, kind)
			}
			wantNames(t, d.path, name)
		}
	}
}

func TestReleasedOutputAndOtherFilesAreKept(t *testing.T) {
	d := newDirectory(t, t.TempDir(), private)
	const released = "..set-20260102T030405.000000006"
	must(t, errors.Join(os.Mkdir(d.join(released), 0o700), os.Symlink(released, d.join(currentLink))))
	for _, f := range setOf("old") {
		must(t, os.WriteFile(d.join(released, f.name), f.data, 0o600))
		must(t, os.Symlink("..data/"+f.name, d.join(f.name)))
	}
	must(t, errors.Join(os.Mkdir(d.join("..set-mine"), 0o700), os.WriteFile(d.join(keyStoreFile), nil, 0o600),
		os.Symlink("..data/svid.pem", d.join("tls.crt"))))
	must(t, d.write(setOf("old")))
	if target, _ := os.Readlink(d.join(currentLink)); target != released {
		t.Errorf("an unchanged set was replaced by %s", target)
	}
	must(t, d.write(setOf("new")))
	wantSet(t, d.path, "new")
	must(t, d.write(setOf("no key")[:1]))
	must(t, d.sweep())
	wantNames(t, d.path, "..data ..set ..set-mine keystore.p12 svid.pem tls.crt")
}

func TestSecondWriterIsRefused(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := Config{Dir: t.TempDir(), Access: private}
		first := pkitest.Must(Open(c))
		_, err := Open(c)
		wantError(t, err, "another process is writing to this directory")
		first.Close()
		pkitest.Must(Open(c)).Close()
	})
}

func TestRemovedDirectoryIsCreatedAndLockedAgain(t *testing.T) {
	d := newDirectory(t, filepath.Join(t.TempDir(), "out"), private)
	must(t, d.write(setOf("a")))
	must(t, os.RemoveAll(d.path))
	must(t, d.write(setOf("a")))
	wantSet(t, d.path, "a")
	if !d.locked() {
		t.Error("the new directory is not locked")
	}
}

func TestPathIsNotADirectory(t *testing.T) {
	path := filepath.Join(t.TempDir(), "file")
	must(t, os.WriteFile(path, nil, 0o600))
	for _, dir := range []string{path, filepath.Join(path, "sub")} {
		_, err := Open(Config{Dir: dir, Access: private})
		wantError(t, err, "specify a directory")
	}
}
