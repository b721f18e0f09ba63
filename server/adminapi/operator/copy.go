package operator

import (
	"bytes"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"os"
	"path/filepath"
	"regexp"
	"slices"

	"google.golang.org/grpc"

	"github.com/chancery-project/chancery/api/adminv1"
	"github.com/chancery-project/chancery/ca/issuelog"
	"github.com/chancery-project/chancery/internal/infile"
)

// This file copies an issuance log to a client while the server appends to it. The log has the layout of C2SP
// tlog-tiles: a checkpoint, tiles of 256 hashes on several levels, and bundles of 256 entries. Full tiles and bundles
// do not change. The checkpoint, the partial tiles and the journals do.

const (
	// partSize is the most data in one message.
	partSize = 1 << 20
	// maxLogFile bounds a file of a log. The largest is a journal, which stops growing at about 64 MiB.
	maxLogFile = 128 << 20
	// attempts bounds the rereading of files that the server is replacing.
	attempts = 20
)

// publicFile matches the names in a copy of a log, such as "checkpoint", "journal.0", "tile/0/x001/234",
// "tile/1/005.p/17" and "tile/entries/007.zst".
var publicFile = regexp.MustCompile(
	`^(checkpoint|pruned|journal\.[01]|tile/(\d+|entries)(/x\d{3})*/\d{3}(\.p/\d+|\.zst)?)$`)

// CopyLog streams the public files of the issuance log, so that the client can verify it.
func (s *Service) CopyLog(_ *adminv1.CopyLogRequest, out grpc.ServerStreamingServer[adminv1.LogFilePart]) error {
	return s.read(out.Context(), "log verify", func(slot *reader) error {
		if s.config.LogDir == "" {
			return errNoLog
		}
		send := func(part *adminv1.LogFilePart) error { return slot.send(func() error { return out.Send(part) }) }
		return copier{s.config.LogDir, s.config.LogKey, send}.copy()
	})
}

// copier sends the files of a live log. It omits missing files, for the verifier to judge.
type copier struct {
	dir, key string
	send     func(*adminv1.LogFilePart) error
}

// copy sends a checkpoint with the files that belong to it, and then all full tiles and bundles of that size.
func (c copier) copy() error {
	size, head, err := c.head()
	if err != nil {
		return err
	}
	for name, data := range head {
		if err := c.sendData(name, data); err != nil {
			return err
		}
	}
	// A tile on one level covers 256 times as many entries as one on the level below, so a level has
	// size>>(8*(level+1)) full tiles.
	for level := 0; size>>(8*(level+1)) > 0; level++ {
		for n := range size >> (8 * (level + 1)) {
			err := c.sendFirst(issuelog.TilePath(level, n, issuelog.TileWidth))
			if bundle := issuelog.BundlePath(n, issuelog.TileWidth); err == nil && level == 0 {
				err = c.sendFirst(bundle, bundle+".zst") // compression removes the original last
			}
			if err != nil {
				return err
			}
		}
	}
	return c.sendFirst("pruned") // last, so that it explains the files that were deleted meanwhile
}

// head reads the files that change with every checkpoint, and returns the size of that checkpoint. If a partial file is
// missing and the checkpoint has changed meanwhile, it starts again.
func (c copier) head() (size int64, files map[string][]byte, err error) {
	for range attempts {
		note, err := c.read(issuelog.CheckpointFile)
		if err != nil {
			return 0, nil, err
		}
		files = map[string][]byte{issuelog.CheckpointFile: note}
		checkpoint, err := issuelog.ParseCheckpoint(note, c.key)
		if err != nil {
			return 0, files, nil // the verifier reports it
		}
		size = checkpoint.Size
		complete := true
		for _, name := range partialFiles(size) {
			data, err := c.read(name)
			if complete = complete && err == nil; err == nil {
				files[name] = data
			}
		}
		if latest, _ := c.read(issuelog.CheckpointFile); complete || bytes.Equal(latest, note) {
			return size, files, c.addJournals(files)
		}
	}
	return 0, nil, fmt.Errorf("issuance log %s changes faster than it can be read; retry later", c.dir)
}

// addJournals reads the journals. One that looks damaged is read again, because the server may be emptying it.
func (c copier) addJournals(files map[string][]byte) error {
	for _, name := range issuelog.JournalFiles {
		for range 3 {
			data, err := c.read(name)
			if errors.Is(err, fs.ErrNotExist) {
				break
			} else if err != nil {
				return err
			}
			files[name] = data
			err = issuelog.ReadJournal(bytes.NewReader(data), func(int64, []byte) error { return nil })
			if err == nil || errors.Is(err, issuelog.ErrTorn) {
				break
			}
		}
	}
	return nil
}

// partialFiles returns the tiles and the bundle that are not full in a tree of the given size.
func partialFiles(size int64) (names []string) {
	for level := 0; size>>(8*level) > 0; level++ {
		n := size >> (8 * (level + 1))
		width := int(size >> (8 * level) % issuelog.TileWidth)
		if width == 0 {
			continue
		}
		if names = append(names, issuelog.TilePath(level, n, width)); level == 0 {
			names = append(names, issuelog.BundlePath(n, width))
		}
	}
	return names
}

func (c copier) read(name string) ([]byte, error) {
	return infile.Read(filepath.Join(c.dir, name), maxLogFile)
}

// sendFirst sends the first of the files that exists.
func (c copier) sendFirst(names ...string) error {
	for _, name := range names {
		if data, err := c.read(name); err == nil {
			return c.sendData(name, data)
		} else if !errors.Is(err, fs.ErrNotExist) {
			return err
		}
	}
	return nil
}

func (c copier) sendData(name string, data []byte) error {
	if len(data) == 0 {
		return c.send(&adminv1.LogFilePart{Name: name})
	}
	for part := range slices.Chunk(data, partSize) {
		if err := c.send(&adminv1.LogFilePart{Name: name, Data: part}); err != nil {
			return err
		}
	}
	return nil
}

// ReceiveLog writes the parts that CopyLog sends into an empty directory. It accepts only the names of a log's public
// files, so a server cannot write anywhere else.
func ReceiveLog(dir string, receive func() (*adminv1.LogFilePart, error)) error {
	for {
		part, err := receive()
		if err == io.EOF {
			return nil
		} else if err != nil {
			return err
		}
		if !publicFile.MatchString(part.GetName()) {
			return fmt.Errorf("the server sent %.80q, which is not a file of an issuance log", part.GetName())
		}
		if err := appendPart(filepath.Join(dir, filepath.FromSlash(part.GetName())), part.GetData()); err != nil {
			return err
		}
	}
}

// appendPart appends data to a file, up to maxLogFile bytes in all.
func appendPart(path string, data []byte) error {
	if info, err := os.Stat(path); err == nil && info.Size()+int64(len(data)) > maxLogFile {
		return fmt.Errorf("the server sent more than %d bytes for %s", maxLogFile, filepath.Base(path))
	}
	if err := os.MkdirAll(filepath.Dir(path), 0o700); err != nil {
		return err
	}
	f, err := os.OpenFile(path, os.O_WRONLY|os.O_CREATE|os.O_APPEND, 0o600)
	if err != nil {
		return err
	}
	_, err = f.Write(data)
	return errors.Join(err, f.Close())
}
