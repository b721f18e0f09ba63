package compat

import (
	"archive/tar"
	"bytes"
	"encoding/json"
	"errors"
	"io"
	"io/fs"
	"os"
	"path"
	"path/filepath"
	"strings"
	"syscall"
	"testing"
	"time"

	"github.com/klauspost/compress/zstd"
)

// A fixture's file is a compressed tar file with a directory for each site, and with manifestName.
const (
	fixtureSuffix = ".tar.zst"
	manifestName  = "manifest.json"
)

// manifest describes what a release has stored in one case of TestStored.
type manifest struct {
	Time  time.Time // when its files were copied
	UID   int       // of all processes
	Sites []recordedSite

	Postgres   string            `json:",omitempty"` // the output of pg_dump
	Kubernetes []json.RawMessage `json:",omitempty"` // objects
}

// recordedSite describes one directory of a fixture.
type recordedSite struct {
	Name   string
	Dir    string   // where it was, as configs and answers name it
	Inputs []string // the files that the test wrote
	// Answers has what each of the release's programs said when it was started alone on these files. The keys are the
	// name of its config, and then a command or an HTTP path.
	Answers map[string]map[string]string
}

// archive is a fixture's file that is being written.
type archive struct {
	t    *testing.T
	data bytes.Buffer
	tar  *tar.Writer
}

func newArchive(t *testing.T) *archive {
	a := &archive{t: t}
	a.tar = tar.NewWriter(&a.data)
	return a
}

// addDir adds the files, links and directories below dir, with their modes and times.
func (a *archive) addDir(as, dir string) {
	check(a.t, fs.WalkDir(os.DirFS(dir), ".", func(name string, d fs.DirEntry, err error) error {
		if err != nil || d.Type() == fs.ModeSocket || d.Name() == "disk.reserve" { // which has 16 MiB of zeros
			return err
		}
		info, err := d.Info()
		check(a.t, err)
		var target string
		var content []byte
		if d.Type() == fs.ModeSymlink {
			target, err = os.Readlink(filepath.Join(dir, name))
		} else if !d.IsDir() {
			content, err = os.ReadFile(filepath.Join(dir, name))
		}
		check(a.t, err)
		header, err := tar.FileInfoHeader(info, target)
		check(a.t, err)
		a.add(&tar.Header{
			Typeflag: header.Typeflag, Name: path.Join(as, name), Linkname: target, Mode: header.Mode,
			ModTime: info.ModTime(), Format: tar.FormatPAX,
		}, content)
		return nil
	}))
}

func (a *archive) add(header *tar.Header, content []byte) {
	header.Size = int64(len(content))
	check(a.t, a.tar.WriteHeader(header))
	_, err := a.tar.Write(content)
	check(a.t, err)
}

func (a *archive) save(file string, m manifest) {
	text, err := json.MarshalIndent(m, "", " ")
	check(a.t, err)
	a.add(&tar.Header{Name: manifestName, Mode: 0o600, ModTime: m.Time}, text)
	check(a.t, a.tar.Close())
	encoder, err := zstd.NewWriter(nil, zstd.WithEncoderLevel(zstd.SpeedBestCompression), zstd.WithEncoderConcurrency(1))
	check(a.t, err)
	check(a.t, os.MkdirAll(filepath.Dir(file), 0o755))
	check(a.t, os.WriteFile(file, encoder.EncodeAll(a.data.Bytes(), nil), 0o644))
}

// extract writes the directories of a fixture's file to where they were, because some stored files depend on their paths.
func extract(t *testing.T, file string) (m manifest, sites map[string]site) {
	compressed, err := os.Open(file)
	check(t, err)
	defer compressed.Close()
	decoder, err := zstd.NewReader(compressed, zstd.WithDecoderConcurrency(1))
	check(t, err)
	defer decoder.Close()
	var headers []*tar.Header
	contents := map[string][]byte{}
	for entries := tar.NewReader(decoder); contents[manifestName] == nil; { // that is the last entry
		header, err := entries.Next()
		check(t, err)
		contents[header.Name], err = io.ReadAll(entries)
		check(t, err)
		headers = append(headers, header)
	}
	check(t, json.Unmarshal(contents[manifestName], &m))
	sites = map[string]site{}
	for _, recorded := range m.Sites {
		s := emptySite(t)
		if strings.HasPrefix(recorded.Dir, "/tmp/compat") { // a volume's is below /proc
			s.Dir = claim(t, recorded.Dir)
		}
		sites[recorded.Name] = s
	}
	for _, header := range headers {
		name, inSite, _ := strings.Cut(header.Name, "/")
		to := sites[name].Path(inSite)
		mode := header.FileInfo().Mode().Perm()
		switch {
		case inSite == "":
		case header.Typeflag == tar.TypeDir:
			check(t, os.Mkdir(to, mode))
		case header.Typeflag == tar.TypeSymlink:
			check(t, os.Symlink(header.Linkname, to))
		default:
			check(t, os.WriteFile(to, contents[header.Name], mode))
			check(t, os.Chtimes(to, header.ModTime, header.ModTime))
		}
	}
	return m, sites
}

// claim creates an empty directory for the rest of the test. It waits while another run of the tests has it.
func claim(t *testing.T, dir string) string {
	lock, err := os.OpenFile(dir+".lock", os.O_CREATE|syscall.O_NOFOLLOW, 0o600)
	check(t, err)
	check(t, errors.Join(syscall.Flock(int(lock.Fd()), syscall.LOCK_EX), os.RemoveAll(dir), os.Mkdir(dir, 0o700)))
	t.Cleanup(func() {
		os.RemoveAll(dir)
		os.Remove(lock.Name())
		lock.Close()
	})
	return dir
}
