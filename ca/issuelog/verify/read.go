package verify

import (
	"errors"
	"fmt"
	"io/fs"
	"path/filepath"
	"runtime"
	"sync/atomic"

	"golang.org/x/mod/sumdb/tlog"

	"github.com/chancery-project/chancery/ca/issuelog"
	"github.com/chancery-project/chancery/internal/infile"
)

// Reader reads a log from its directory, even while a server writes to it. Its methods verify data only where they say
// so.
type Reader struct {
	Dir        string
	PublicKey  string
	Checkpoint *issuelog.Checkpoint

	pruned *atomic.Pointer[issuelog.Pruned]
	edge   map[string][]byte // partial tiles and bundle of the checkpoint: a server replaces them with every new one
}

// OpenReader reads a log's checkpoint. An empty public key selects the one in the directory, which anyone with write
// access can replace.
func OpenReader(dir, publicKey string) (*Reader, error) {
	if publicKey == "" {
		var err error
		if publicKey, err = issuelog.PublicKey(dir); err != nil {
			return nil, err
		}
	}
	r := &Reader{Dir: dir, PublicKey: publicKey, pruned: new(atomic.Pointer[issuelog.Pruned])}
	for {
		data, err := issuelog.ReadSmall(filepath.Join(dir, issuelog.CheckpointFile))
		if err != nil {
			return nil, fmt.Errorf("reading checkpoint: %w", err)
		}
		if r.Checkpoint != nil && string(data) == r.Checkpoint.Note {
			return r, nil // nothing changed since; what was not found is not there
		}
		r.Checkpoint, err = issuelog.ParseCheckpoint(data, publicKey)
		if err != nil {
			return nil, fmt.Errorf("%s: %w", filepath.Join(dir, issuelog.CheckpointFile), err)
		}
		if err := r.readPruned(); err != nil {
			return nil, err
		}
		if r.readEdge() {
			return r, nil
		}
	}
}

// readEdge reads the checkpoint's partial tiles and bundle, and reports whether all were there. A running server
// removes them when it signs the next checkpoint, in which case OpenReader starts again.
func (r *Reader) readEdge() bool {
	r.edge = map[string][]byte{}
	size := r.Checkpoint.Size
	names := []string{issuelog.BundlePath(size/issuelog.TileWidth, int(size%issuelog.TileWidth))}
	for level := 0; size>>(8*level) > 0; level++ {
		names = append(names, issuelog.TilePath(level, size>>(8*(level+1)), int(size>>(8*level)%issuelog.TileWidth)))
	}
	complete := true
	for _, name := range names {
		if filepath.Base(name) == "0" { // of width 0: all are full
			continue
		}
		data, err := infile.Read(filepath.Join(r.Dir, name), issuelog.MaxBundle)
		if err == nil {
			r.edge[name] = data
		}
		complete = complete && err == nil
	}
	return complete
}

// read returns a file of the log, which may be compressed, or errMissing.
func (r *Reader) read(name string) ([]byte, error) {
	if data, ok := r.edge[name]; ok {
		return data, nil
	}
	data, err := infile.Read(filepath.Join(r.Dir, name), issuelog.MaxBundle)
	if errors.Is(err, fs.ErrNotExist) {
		data, err = issuelog.ReadCompressed(filepath.Join(r.Dir, name))
	}
	if errors.Is(err, fs.ErrNotExist) {
		err = errMissing
	}
	return data, err
}

var (
	errMissing = errors.New("it is missing")
	errPruned  = errors.New("it was pruned")
)

func (r *Reader) readPruned() error {
	p, err := issuelog.ReadPruned(r.Dir, r.PublicKey)
	if err == nil {
		r.pruned.Store(p)
	}
	return err
}

// isPruned evaluates a condition on what was pruned. A Reader that OpenReader did not make knows of no pruning.
func (r *Reader) isPruned(is func(*issuelog.Pruned) bool) bool {
	return r.pruned != nil && is(r.pruned.Load())
}

// readPrunable reads a file. If it is missing, and the condition on the record of pruning explains that, the error is
// errPruned.
func (r *Reader) readPrunable(name string, is func(*issuelog.Pruned) bool) ([]byte, error) {
	data, err := r.read(name)
	// A server may have pruned more since the record was read.
	prunedSince := func() bool { return r.pruned != nil && r.readPruned() == nil && r.isPruned(is) }
	if err == errMissing && (r.isPruned(is) || prunedSince()) {
		err = errPruned
	}
	return data, err
}

// entries reads a bundle, or returns errPruned.
func (r *Reader) entries(n int64) ([]byte, error) {
	lacks := func(p *issuelog.Pruned) bool { return p.Lacks(n) }
	if r.isPruned(lacks) {
		return nil, errPruned
	}
	return r.readPrunable(issuelog.BundlePath(n, r.width(n)), lacks)
}

// bundles returns the number of bundles, including a partial one.
func (r *Reader) bundles() int64 {
	return (r.Checkpoint.Size + issuelog.TileWidth - 1) / issuelog.TileWidth
}

// width returns the number of entries in bundle n.
func (r *Reader) width(n int64) int {
	return int(min(issuelog.TileWidth, r.Checkpoint.Size-n*issuelog.TileWidth))
}

// hashes returns a reader of the tree's hashes that verifies what it reads against the checkpoint.
func (r *Reader) hashes() tlog.HashReader {
	return tlog.TileHashReader(tlog.Tree{N: r.Checkpoint.Size, Hash: r.Checkpoint.Root}, tileReader{r})
}

// tileReader reads tiles for package tlog.
type tileReader struct{ r *Reader }

func (tileReader) Height() int { return 8 }

func (t tileReader) ReadTiles(wanted []tlog.Tile) ([][]byte, error) {
	var all [][]byte
	for _, x := range wanted {
		name := issuelog.TilePath(x.L, x.N, x.W)
		data, err := t.r.read(name)
		if err == nil && len(data) != x.W*tlog.HashSize {
			err = fmt.Errorf("it has %d bytes; %d hashes take %d", len(data), x.W, x.W*tlog.HashSize)
		}
		if err != nil {
			return nil, fmt.Errorf("%s: %w", filepath.Join(t.r.Dir, name), err)
		}
		all = append(all, data)
	}
	return all, nil
}

func (tileReader) SaveTiles([]tlog.Tile, [][]byte) {}

// inOrder does work for 0 to n-1 on all processors and takes the results in order. Few results wait at a time.
func inOrder[T any](n int64, work func(int64) T, take func(int64, T) error) error {
	workers := runtime.GOMAXPROCS(0)
	queue := make(chan chan T, 2*workers)
	stop := make(chan struct{})
	defer close(stop)
	go func() {
		defer close(queue)
		slots := make(chan struct{}, workers)
		for i := range n {
			result := make(chan T, 1)
			select {
			case slots <- struct{}{}:
			case <-stop:
				return
			}
			go func() {
				result <- work(i)
				<-slots
			}()
			select {
			case queue <- result:
			case <-stop:
				return
			}
		}
	}()
	var i int64
	for result := range queue {
		if err := take(i, <-result); err != nil {
			return err
		}
		i++
	}
	return nil
}
