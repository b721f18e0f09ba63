package issuelog

import (
	"context"
	"crypto/ed25519"
	"crypto/sha256"
	"errors"
	"fmt"
	"io"
	"log/slog"
	"os"
	"path/filepath"
	"strconv"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"golang.org/x/mod/sumdb/note"
	"golang.org/x/mod/sumdb/tlog"

	"github.com/chancery-project/chancery/ca/audit"
	"github.com/chancery-project/chancery/internal/durable"
	"github.com/chancery-project/chancery/internal/infile"
	"github.com/chancery-project/chancery/internal/sys"
	"github.com/chancery-project/chancery/internal/task"
)

// Write appends entries to one of two journals. Sequencing swaps the journals, moves the entries of the full one into
// the Merkle tree, and signs a checkpoint. The tree is stored as tiles of 256 hashes and bundles of 256 entries.

// sequenceEvery is the time from one checkpoint to the next while entries come in.
const sequenceEvery = time.Second

// maxJournal limits the bytes that wait to be added to the tree. Beyond it, Write fails.
const maxJournal = 64 << 20

// Log is an open log. All methods are safe for concurrent use.
type Log struct {
	disk   *disk
	signer note.Signer
	public string
	lock   *durable.File // held as long as the log is open
	logger *slog.Logger
	last   atomic.Pointer[string] // checkpoint on disk

	serialKey [sha256.Size]byte
	expiries  atomic.Pointer[expiries]

	mu           sync.Mutex       // guards this group; held while writing to a journal
	journals     [2]*durable.File // the first takes entries, those of the second go into the tree
	bytes        [2]int64         // in each
	next         int64            // index of the next entry
	broken       error            // why nothing can be written until recover has run; nil if it can
	closed       bool
	spare        []byte // buffer for the next frame
	sequenceFail error  // of the last sequence
	progress     Progress

	maintaining sync.Mutex           // guards this group; held by Maintain, Shrink and Usage
	compressed  int64                // the next bundle to compress
	known       map[int64]bundleAges // of unpruned bundles that were decoded

	sequencing sync.Mutex // guards tree; held while entries go into it. Taken before mu.
	tree       *TileTree  // as of the checkpoint on disk
	restarted  bool       // while Open runs: the machine was restarted since the log was last opened
}

// Config configures a Log.
type Config struct {
	Dir    string
	Logger *slog.Logger
}

// Open opens a log and adds any entries left in its journals to the tree. It returns fs.ErrNotExist if the directory
// has no log; see Create.
func Open(c Config) (_ *Log, err error) {
	l := &Log{disk: &disk{dir: c.Dir}, logger: c.Logger, broken: errors.New("not open yet")}
	defer func() {
		if err != nil {
			l.closeFiles()
			err = fmt.Errorf("opening issuance log %s: %w", c.Dir, err)
		}
	}()
	path := filepath.Join(c.Dir, keyFile)
	if info, err := os.Stat(path); err != nil {
		return nil, err
	} else if info.Mode().Perm()&0o077 != 0 {
		return nil, fmt.Errorf("%s has mode %04o; it should be 0600", keyFile, info.Mode().Perm())
	}
	secret, err := ReadSmall(path)
	if err != nil {
		return nil, err
	}
	l.signer, l.public, err = parseSecret(string(secret))
	if err != nil {
		return nil, fmt.Errorf("%s: %w", keyFile, err)
	}
	l.serialKey = deriveSerialKey(secret)
	l.lock, err = durable.OpenFile(l.disk.path(lockFile), os.O_RDWR|os.O_CREATE|os.O_APPEND, 0o600)
	if err != nil {
		return nil, err
	}
	if err := sys.TryLock(l.lock.File); err != nil {
		return nil, fmt.Errorf("another process is writing to it (%w)", err)
	}
	thisBoot := bootID()
	lastBoot := l.bootOfLock()
	l.restarted = thisBoot != "" && lastBoot != "" && thisBoot != lastBoot
	if err := l.Sequence(); err != nil {
		return nil, err
	}
	l.restarted = false
	l.expiries.Store(l.loadExpiries())
	if info, err := os.Stat(l.disk.path(CheckpointFile)); err == nil {
		l.progress.Checkpoint = info.ModTime() // it may predate this process
	}
	return l, l.recordBoot(thisBoot, lastBoot)
}

// bootID identifies the machine's current boot, or returns "" if that is unknown. Tests replace it.
var bootID = func() string {
	b, err := os.ReadFile("/proc/sys/kernel/random/boot_id")
	if err != nil {
		return ""
	}
	return strings.TrimSpace(string(b))
}

// bootOfLock returns the boot ID that recordBoot wrote.
func (l *Log) bootOfLock() string {
	b := make([]byte, 64)
	n, _ := l.lock.ReadAt(b, 0)
	return strings.TrimSpace(string(b[:n]))
}

// recordBoot durably stores the current boot ID. Journals are not synced, so a reboot, and nothing else, can explain a
// hole in one.
func (l *Log) recordBoot(thisBoot, lastBoot string) error {
	if thisBoot == "" || thisBoot == lastBoot {
		return nil
	}
	err := l.lock.Empty()
	if err == nil {
		_, err = l.lock.Write([]byte(thisBoot + "\n"))
	}
	if err == nil {
		err = l.lock.Sync()
	}
	return err
}

func publicOf(seed []byte) ed25519.PublicKey {
	return ed25519.NewKeyFromSeed(seed).Public().(ed25519.PublicKey)
}

// PublicKey returns the key that verifies the log's checkpoints; its name is the log's origin.
func (l *Log) PublicKey() string { return l.public }

func (l *Log) setCheckpoint(signed []byte) { l.last.Store(new(string(signed))) }

// Checkpoint returns the last checkpoint that was signed, without waiting for anything.
func (l *Log) Checkpoint() string { return *l.last.Load() }

// Dir returns the log's directory.
func (l *Log) Dir() string { return l.disk.dir }

// Size returns the number of entries that are in the tree or on their way into it.
func (l *Log) Size() int64 {
	l.mu.Lock()
	defer l.mu.Unlock()
	return l.next
}

// Err returns why entries cannot be written at the moment, nil if they can.
func (l *Log) Err() error {
	l.mu.Lock()
	defer l.mu.Unlock()
	return l.writeError()
}

// writeError returns the error that Write would fail with. Caller holds mu.
func (l *Log) writeError() error {
	switch {
	case l.closed:
		return errors.New("the issuance log is closed")
	case l.broken != nil:
		return fmt.Errorf("issuance log %s: %w", l.disk.dir, l.broken)
	case l.bytes[0] > maxJournal:
		return fmt.Errorf("issuance log %s: %d bytes are waiting to be added to the tree: %w",
			l.disk.dir, l.bytes[0], l.sequenceFail)
	}
	return nil
}

// Write appends the intents and results among records to the journal. Once it returns, they reach the tree at the next
// start at the latest. Only a machine crash can lose those since the last checkpoint, and the audit log has synced
// their intents. After an error they may or may not be logged, and the caller must not sign.
func (l *Log) Write(records []audit.Record) error {
	l.mu.Lock()
	defer l.mu.Unlock()
	f := newFrame(l.spare)
	for _, r := range records {
		data, ok, err := appendEntry(f.data, r)
		if err != nil {
			return fmt.Errorf("issuance log %s: %w", l.disk.dir, err)
		}
		if ok {
			f.data = data
			f.count++
		}
	}
	if f.count == 0 {
		return nil
	}
	if err := l.writeError(); err != nil {
		return err
	}
	if len(f.data) > maxFrame {
		return fmt.Errorf("issuance log %s: write of %d bytes exceeds the limit of %d",
			l.disk.dir, len(f.data), maxFrame)
	}
	f.finish(l.next)
	if cap(f.data) <= 1<<20 {
		l.spare = f.data
	}
	// A crash here leaves a truncated frame, or a complete but unconfirmed one. Both are safe, because nothing was
	// signed for it. After an error, recover reads the disk to find out which.
	//
	// The write is not synced, and survives a process crash. A second sync per group would cost a tenth of the issuing
	// throughput, and the audit log already syncs the intents.
	if _, err := l.journals[0].Write(f.data); err != nil {
		l.broken = fmt.Errorf("writing journal: %w", err)
		return fmt.Errorf("issuance log %s: %w", l.disk.dir, l.broken)
	}
	l.next += int64(f.count)
	l.bytes[0] += int64(len(f.data))
	return nil
}

// Run adds entries to the tree every second, and keeps the index of expiries, until ctx is canceled.
func (l *Log) Run(ctx context.Context) error {
	var indexing sync.WaitGroup
	defer indexing.Wait()
	indexing.Go(func() { l.keepIndex(ctx) })
	return task.Loop{Every: sequenceEvery, Delayed: true, Failure: &task.Failure{
		Logger: l.logger, Message: "issuance log: checkpoint failed; entries stay in the journal", Severe: true,
		Recovered: "issuance log: checkpoints recovered",
	}}.Run(ctx, func(context.Context) error { return l.Sequence() })
}

// Sequence puts what the journals hold into the tree and signs a checkpoint. If an earlier write failed it recovers.
func (l *Log) Sequence() error {
	l.sequencing.Lock()
	defer l.sequencing.Unlock()
	err := l.sequence()
	l.mu.Lock()
	defer l.mu.Unlock()
	l.sequenceFail = err
	if err == nil && !l.closed {
		l.progress.record(l.tree.Size, time.Now())
	}
	return err
}

// sequence swaps the journals and drains the one that has entries, or recovers a broken log. Caller holds sequencing.
func (l *Log) sequence() error {
	l.mu.Lock()
	if l.closed || l.broken != nil {
		defer l.mu.Unlock()
		if l.closed {
			return nil
		}
		return l.recover()
	}
	l.mu.Unlock()
	for { // twice if an earlier sequence failed on the second journal: its entries come first
		l.mu.Lock()
		leftOver := l.bytes[1] > 0
		if !leftOver {
			l.journals[0], l.journals[1] = l.journals[1], l.journals[0]
			l.bytes[0], l.bytes[1] = 0, l.bytes[0]
		}
		drained := l.journals[1]
		size := l.bytes[1]
		l.mu.Unlock()
		if size == 0 {
			return nil
		}
		if err := l.drain(drained); err != nil {
			return err
		}
		l.mu.Lock()
		l.bytes[1] = 0
		l.mu.Unlock()
		if !leftOver {
			return nil
		}
	}
}

// recover rebuilds the state from disk after a crash or a failed write, and empties both journals into the tree. Caller
// holds sequencing and mu.
func (l *Log) recover() error {
	for i, name := range JournalFiles {
		if l.journals[i] != nil {
			l.journals[i].Close() // the page cache is unreliable after a failed sync
		}
		var err error
		l.journals[i], err = durable.OpenFile(l.disk.path(name), os.O_RDWR|os.O_CREATE|os.O_APPEND, 0o600)
		if err != nil {
			return err
		}
	}
	if err := durable.SyncDirectory(l.disk.dir); err != nil {
		return err
	}
	var err error
	l.tree, err = l.load()
	if err != nil {
		return err
	}
	// The journal with the earlier entries is drained first.
	order := l.journals
	a := firstIndex(order[0])
	b := firstIndex(order[1])
	if b >= 0 && (a < 0 || b < a) {
		order[0], order[1] = order[1], order[0]
	}
	for _, f := range order {
		if err := l.drain(f); err != nil {
			return err
		}
	}
	l.bytes = [2]int64{}
	l.next = l.tree.Size
	l.broken = nil
	return nil
}

// load reads the right edge of the tree that the checkpoint on disk names.
func (l *Log) load() (*TileTree, error) {
	data, err := ReadSmall(l.disk.path(CheckpointFile))
	if err != nil {
		return nil, err
	}
	c, err := ParseCheckpoint(data, l.public)
	if err != nil {
		return nil, err
	}
	t, err := loadTree(l.disk.dir, c.Size)
	if err != nil {
		return nil, err
	}
	if t.Root() != c.Root {
		return nil, fmt.Errorf(
			"its last tiles do not match the root hash of its checkpoint (size %d); run `chancery log verify %s`",
			c.Size, l.disk.dir)
	}
	l.setCheckpoint(data)
	return t, nil
}

// loadTree reads the right edge of a tree of a size: the partial tile of each level, and the partial bundle. It checks
// the bundle's entries against their hashes.
func loadTree(dir string, size int64) (*TileTree, error) {
	t := &TileTree{Size: size}
	for level := 0; size>>(8*level) > 0; level++ {
		width := int(size >> (8 * level) % TileWidth)
		t.Levels = append(t.Levels, nil)
		if width == 0 {
			continue
		}
		name := TilePath(level, t.Tile(level), width)
		data, err := infile.Read(filepath.Join(dir, name), TileWidth*tlog.HashSize)
		if err != nil {
			return nil, err
		}
		t.Levels[level], err = DecodeHashes(data, width)
		if err != nil {
			return nil, fmt.Errorf("%s: %w", name, err)
		}
	}
	if size%TileWidth == 0 {
		return t, nil
	}
	name := BundlePath(t.Tile(0), int(size%TileWidth))
	var err error
	t.Bundle, err = infile.Read(filepath.Join(dir, name), MaxBundle)
	if err != nil {
		return nil, err
	}
	rest := t.Bundle
	for i, h := range t.Levels[0] {
		entry, r, ok := CutEntry(rest)
		if !ok || tlog.RecordHash(entry) != h {
			return nil, fmt.Errorf("%s: entry %d does not match the tree", name, t.Tile(0)*TileWidth+int64(i))
		}
		rest = r
	}
	if len(rest) > 0 {
		return nil, fmt.Errorf("%s: %d trailing bytes", name, len(rest))
	}
	return t, nil
}

// drain moves the entries of a journal into the tree. It can be repeated after a crash or an error at any step:
//
//   - Tiles and bundles beyond the checkpoint are not part of any tree yet, and are rewritten.
//   - The checkpoint is replaced atomically, after everything that it covers is durable.
//   - A journal that was not emptied holds entries that the tree has. They are skipped by their index.
//   - Leftover partial tiles are removed by the next drain.
func (l *Log) drain(journal *durable.File) error {
	t := l.tree.Clone()
	w := &writer{disk: l.disk, dirs: map[string]bool{}}
	defer w.abandon()
	err := ReadJournal(journal, func(index int64, entry []byte) error {
		switch {
		case index < t.Size:
			return nil
		case index > t.Size:
			return fmt.Errorf("%w: found entry %d after only %d entries", errDamaged, index, t.Size)
		}
		return w.append(t, entry)
	})
	if errors.Is(err, ErrTorn) {
		l.logger.Info("issuance log: a journal was truncated by a crash or a full disk; the lost entries had not been "+
			"confirmed", "size", t.Size)
	} else if errors.Is(err, errDamaged) && l.restarted {
		if err := l.setAside(journal, err, t.Size); err != nil {
			return err
		}
	} else if err != nil {
		return fmt.Errorf("journal %s: %w", journal.Name(), err)
	}
	if t.Size > l.tree.Size {
		if err := w.writeEdge(t); err != nil {
			return err
		}
		if err := w.sync(); err != nil {
			return err
		}
		signed, err := writeCheckpoint(l.disk, l.signer, t)
		if err != nil {
			return err
		}
		l.setCheckpoint(signed)
		old := l.tree.Size
		l.tree = t
		l.prune(old)
	}
	// This is not synced. Entries that reappear after a crash are already in the tree.
	if err := journal.Empty(); err != nil {
		return fmt.Errorf("emptying journal: %w", err)
	}
	return nil
}

// setAside saves a journal that lost unsynced data in a machine crash. Entries before the hole are in the tree. Later
// ones may lack their intents, so they stay out of it.
func (l *Log) setAside(journal *durable.File, damage error, size int64) error {
	data, err := io.ReadAll(io.NewSectionReader(journal, 0, maxJournal+maxFrame))
	if err != nil {
		return fmt.Errorf("journal %s: %w", journal.Name(), err)
	}
	name := filepath.Base(journal.Name()) + ".lost"
	l.logger.Error(
		"issuance log: the machine crashed before the last entries reached the disk; their intents are in the "+
			"audit log",
		"size", size, "journal", l.disk.path(name), "reason", damage.Error())
	return l.disk.replace(name, data)
}

// append adds an entry, and writes each bundle and tile that it fills.
func (w *writer) append(t *TileTree, entry []byte) error {
	t.Bundle = append(t.Bundle, byte(len(entry)>>8), byte(len(entry)))
	t.Bundle = append(t.Bundle, entry...)
	return t.Add(tlog.RecordHash(entry), func(level int, n int64, hashes []tlog.Hash) error {
		if level == 0 {
			if err := w.write(BundlePath(n, TileWidth), t.Bundle); err != nil {
				return err
			}
			t.Bundle = t.Bundle[:0]
		}
		return w.write(TilePath(level, n, TileWidth), EncodeHashes(hashes))
	})
}

// writeEdge writes the tiles and the bundle that are not full.
func (w *writer) writeEdge(t *TileTree) error {
	for level, hashes := range t.Levels {
		if len(hashes) > 0 {
			if err := w.write(TilePath(level, t.Tile(level), len(hashes)), EncodeHashes(hashes)); err != nil {
				return err
			}
		}
	}
	if n := t.Size % TileWidth; n > 0 {
		return w.write(BundlePath(t.Tile(0), int(n)), t.Bundle)
	}
	return nil
}

// prune removes the partial tiles and bundles that the checkpoint no longer needs. old is the tree's previous size.
func (l *Log) prune(old int64) {
	for level := 0; l.tree.Size>>(8*level) > 0; level++ {
		l.pruneFrom(func(n int64) string { return TilePath(level, n, TileWidth) }, old>>(8*(level+1)),
			l.tree.Tile(level), int(l.tree.Size>>(8*level)%TileWidth))
	}
	l.pruneFrom(func(n int64) string { return BundlePath(n, TileWidth) }, old/TileWidth, l.tree.Tile(0),
		int(l.tree.Size%TileWidth))
}

// pruneFrom removes the partial tiles numbered first to last, except the last one's of the given width.
func (l *Log) pruneFrom(path func(int64) string, first, last int64, width int) {
	for n := first; n <= last; n++ {
		dir := l.disk.path(path(n)) + ".p"
		entries, err := os.ReadDir(dir)
		if err != nil {
			continue
		}
		for _, e := range entries {
			if n < last || e.Name() != strconv.Itoa(width) {
				_ = durable.RemoveFile(filepath.Join(dir, e.Name())) // retried next time
			}
		}
		if n < last {
			_ = durable.RemoveFile(dir)
		}
	}
}

// Close puts what is left into the tree and closes the log.
func (l *Log) Close() error {
	err := l.Sequence()
	l.sequencing.Lock()
	defer l.sequencing.Unlock()
	l.mu.Lock()
	defer l.mu.Unlock()
	if l.closed {
		return nil
	}
	l.closed = true
	return errors.Join(err, l.closeFiles())
}

func (l *Log) closeFiles() error {
	var errs []error
	for _, f := range l.journals {
		if f != nil {
			errs = append(errs, f.Close())
		}
	}
	if l.lock != nil {
		errs = append(errs, sys.Unlock(l.lock.File))
	}
	return errors.Join(errs...)
}

// IDOf returns the log ID at the end of a public key's name, where `authority init` puts it:
// TRUST_DOMAIN/chancery/log/LOG_ID.
func IDOf(publicKey string) (uint32, error) {
	name, _, _ := strings.Cut(publicKey, "+")
	id, err := strconv.ParseUint(name[strings.LastIndexByte(name, '/')+1:], 10, 31)
	if err != nil {
		return 0, fmt.Errorf("the log's name %q does not end in a log ID", name)
	}
	return uint32(id), nil
}
