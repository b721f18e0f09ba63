package compat

import (
	"archive/tar"
	"bytes"
	"crypto/sha256"
	"encoding/json"
	"fmt"
	"io/fs"
	"os"
	"path"
	"path/filepath"
	"testing"
	"time"

	"github.com/klauspost/compress/zstd"
)

// A fixture is a compressed tar file with a directory for each site, and with manifestName.
const (
	fixtureSuffix = ".tar.zst"
	manifestName  = "manifest.json"
)

// manifest describes what a release has stored in one case of TestStored.
type manifest struct {
	Time  time.Time // of the hand-over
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

// abridged replaces a long answer by its digest.
func abridged(answer string) string {
	if len(answer) < 256<<10 {
		return answer
	}
	return fmt.Sprintf("sha256:%x", sha256.Sum256([]byte(answer)))
}

// archive is a fixture that is being written.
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
