package svidfiles

import (
	"cmp"
	"context"
	"os"
	"path/filepath"
	"slices"
	"testing"
	"testing/synctest"
	"time"

	"golang.org/x/sys/unix"

	"github.com/chancery-project/chancery/internal/testenv"
)

// reader is a program that opens one file, or none, at each reload.
type reader struct {
	t         *testing.T
	dir, file string
}

func (r *reader) Reload(context.Context, time.Time) error {
	if r.file != "" {
		r.read(r.file)
	}
	return nil
}

func (r *reader) read(name string) {
	// The kernel's clock must advance, which a simulated sleep does not make it do.
	for left := unix.NsecToTimespec(11e6); unix.Nanosleep(&left, &left) == unix.EINTR; {
	}
	_, err := os.ReadFile(filepath.Join(r.dir, name))
	must(r.t, err)
}

// fetch runs a new writer once.
func (r *reader) fetch(when string, c Content, want string) {
	r.t.Helper()
	w := newWriter(r.t, r.dir, r, FormatPEM, FormatPKCS12, FormatBundleMap)
	defer w.Close()
	must(r.t, w.Write(c))
	must(r.t, w.Reload(r.t.Context()))
	if got := w.Unread(); got != want {
		r.t.Errorf("%s: got %q; want %q", when, got, want)
	}
}

func withReader(t *testing.T, f func(t *testing.T, r *reader, old, next Content)) {
	dir := t.TempDir()
	var mount unix.Statfs_t
	must(t, unix.Statfs(dir, &mount))
	if mount.Flags&unix.ST_NOATIME != 0 || slices.Contains(sharedFileSystems, uint32(mount.Type)) {
		t.Skip("the temporary directory has no access times")
	}
	synctest.Test(t, func(t *testing.T) { f(t, &reader{t: t, dir: dir}, newContent(t), newContent(t)) })
}

func TestStaleReaderIsFoundAcrossWriters(t *testing.T) {
	for _, name := range []string{"bundle.pem", "truststore.p12", "bundle_map.json"} {
		withReader(t, func(t *testing.T, r *reader, old, next Content) {
			r.file = chainFile
			r.fetch("at first", old, "")
			r.read(name)
			time.Sleep(time.Hour)
			old.Chain = next.Chain
			old.Key = next.Key
			slices.Reverse(old.Roots)
			r.fetch("after a renewal", old, "")
			time.Sleep(time.Hour)
			r.fetch("with new roots", next, notYetRead)
			time.Sleep(staleAfter)
			r.fetch("after the writer has compared the files", next, neverRead)
			next.CRLs = []byte("new")
			r.fetch("in a later set", next, neverRead)
			time.Sleep(time.Hour)
			r.fetch("after a rollback", old, "")
			time.Sleep(time.Hour)
			r.fetch("in the next rotation", next, notYetRead)
			r.read(name)
			r.fetch("after a late read", next, "")
		})
	}
}

func TestProgramsThatAlwaysOrNeverReadRootsAreNotStale(t *testing.T) {
	for _, name := range []string{rootsFile, chainFile} {
		withReader(t, func(t *testing.T, r *reader, old, next Content) {
			r.file = name
			must(t, os.WriteFile(filepath.Join(r.dir, readsFile), []byte(`{"roots":`), 0o600))
			for _, c := range []Content{old, old, next, next} {
				r.fetch(name, c, "")
				time.Sleep(time.Hour)
			}
		})
	}
}

// follow runs a writer through a change of roots that the program reads late.
func (r *reader) follow(dir string, old, next Content) {
	t := r.t
	w := newWriter(t, dir, r, FormatPEM)
	jobs := make(chan func() error)
	ctx, stop := context.WithCancel(t.Context())
	defer synctest.Wait()
	defer stop()
	go w.Run(ctx, jobs)
	reports := make(chan string, 100)
	for _, c := range []Content{old, next} {
		jobs <- func() error {
			defer func() { reports <- w.Unread() }()
			return cmp.Or(w.Write(c), w.Reload(ctx))
		}
		time.Sleep(2 * staleAfter)
		r.read(rootsFile)
		time.Sleep(2 * checkEvery)
	}
	var got []string
	for len(reports) > 0 {
		got = append(got, <-reports)
	}
	if want := []string{"", notYetRead, neverRead, ""}; !slices.Equal(got, want) {
		t.Errorf("got %q; want %q", got, want)
	}
}

func TestFollowReportsEachChangeOfAReader(t *testing.T) {
	withReader(t, func(_ *testing.T, r *reader, old, next Content) { r.follow(r.dir, old, next) })
}

// withoutAccessTimes returns a directory that is mounted with noatime.
func withoutAccessTimes(t *testing.T) string {
	testenv.NeedPrivileges(t)
	dir := t.TempDir()
	must(t, unix.Mount("tmpfs", dir, "tmpfs", unix.MS_NOATIME, ""))
	t.Cleanup(func() { must(t, unix.Unmount(dir, unix.MNT_DETACH)) })
	return dir
}

func TestWriterSaysThatItCannotTell(t *testing.T) {
	r := &reader{t: t, dir: withoutAccessTimes(t)}
	r.fetch("at first", newContent(t), cannotTell)
	r.read(rootsFile)
	r.fetch("with new roots", newContent(t), cannotTell)
}
