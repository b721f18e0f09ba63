package issuelog

import (
	"context"
	"crypto/x509"
	"errors"
	"fmt"
	"io/fs"
	"maps"
	"os"
	"path/filepath"
	"strings"
	"time"

	"github.com/chancery-project/chancery/internal/clock"
	"github.com/chancery-project/chancery/internal/collect"
	"github.com/chancery-project/chancery/internal/durable"
	"github.com/chancery-project/chancery/internal/sys"
)

// This file deletes the old parts of a log. A bundle is a file of 256 entries, and the tile with the same number has
// their leaf hashes. Bundles are deleted first. Their tiles stay longer, because they prove earlier checkpoints.

// ArchiveDir holds one checkpoint per day. Every checkpoint in it stays verifiable, whoever put it there.
const ArchiveDir = "checkpoints"

const (
	// expiryGrace keeps expired certificates findable for as long as they stay on CRLs.
	expiryGrace = 2 * time.Hour
	// maxPruned bounds the files that one call of Maintain gives up.
	maxPruned = 8192
)

// Retention says how long a log keeps its parts. Zero keeps them forever.
type Retention struct {
	// Entries is the minimum age of a deleted entry. Entries of unexpired certificates are always kept.
	Entries time.Duration
	// Proofs is how long every checkpoint stays verifiable, which takes the leaf hashes of deleted entries.
	Proofs time.Duration
}

// Maintain prunes and compresses the log, and archives the day's checkpoint. It does not block writers.
func (l *Log) Maintain(ctx context.Context, r Retention, now time.Time) error {
	l.maintaining.Lock()
	defer l.maintaining.Unlock()
	head, p, err := l.extent()
	if err != nil {
		return err
	}
	end := head.Size / TileWidth
	if r.Entries > 0 {
		err = l.expire(ctx, p, end, r, now)
	}
	return errors.Join(err, l.archive(head.Note, now), l.compress(ctx, p, end))
}

// extent returns the log's checkpoint and what has been pruned. The caller holds maintaining.
func (l *Log) extent() (*Checkpoint, *Pruned, error) {
	head, err := ParseCheckpoint([]byte(l.Checkpoint()), l.public)
	if err != nil {
		return nil, nil, err
	}
	p, err := ReadPruned(l.disk.dir, l.public)
	if err == nil {
		maps.DeleteFunc(l.known, func(n int64, _ bundleAges) bool { return n < p.Entries })
	}
	return head, p, err
}

// archive saves a checkpoint under today's date, such as checkpoints/2027-01-09, unless that file exists.
func (l *Log) archive(checkpoint string, now time.Time) error {
	name := filepath.Join(ArchiveDir, now.UTC().Format(time.DateOnly))
	if _, err := os.Stat(l.disk.path(name)); err == nil {
		return nil
	}
	return errors.Join(durable.MakeDirs(l.disk.path(ArchiveDir)), l.disk.replace(name, []byte(checkpoint)))
}

// archived returns the numbers of the tiles that archived checkpoints need. full is the number of full tiles in the
// newest daily checkpoint whose day ended before the given time.
func (l *Log) archived(before time.Time) (needed map[int64]bool, full int64, err error) {
	files, err := os.ReadDir(l.disk.path(ArchiveDir))
	if err != nil && !errors.Is(err, fs.ErrNotExist) {
		return nil, 0, err
	}
	needed = map[int64]bool{}
	for _, f := range files {
		data, err := ReadSmall(filepath.Join(l.disk.dir, ArchiveDir, f.Name()))
		if err != nil {
			return nil, 0, err
		}
		c, err := ParseCheckpoint(data, l.public)
		if err != nil {
			continue // not a checkpoint of this log
		}
		needed[c.Size/TileWidth] = true
		if day, err := time.Parse(time.DateOnly, f.Name()); err == nil && day.AddDate(0, 0, 1).Before(before) {
			full = max(full, c.Size/TileWidth)
		}
	}
	return needed, full, nil
}

// expire deletes what the retention no longer keeps of the bundles before end. It saves the list of files before it
// deletes them, so a crash in between leaves files that the next call deletes. An unreadable bundle stops it: it then
// deletes what precedes that bundle, and returns the error.
func (l *Log) expire(ctx context.Context, p *Pruned, end int64, r Retention, now time.Time) (stuck error) {
	needed, oldTiles, err := l.archived(now.Add(-r.Proofs))
	if err := errors.Join(err, l.remove(p.Last)); err != nil {
		return err
	}
	p.Last = nil
	from := p.Entries
	expired := now.Add(-min(r.Entries, expiryGrace))
	// Bundles that are old enough move to Kept, and stay there until their certificates have expired.
	for ; p.Entries < min(end, from+maxPruned) && ctx.Err() == nil; p.Entries++ {
		var written, expiry time.Time
		if written, expiry, stuck = l.ages(p.Entries); stuck != nil || now.Sub(written) < r.Entries {
			break
		}
		p.Kept[p.Entries] = expiry
	}
	dropHashes := func(n int64) {
		if p.Lacks(n) && !needed[n] {
			p.Last = append(p.Last, TilePath(0, n, TileWidth))
		}
	}
	for n, expiry := range p.Kept {
		if expiry.Before(expired) {
			delete(p.Kept, n)
			p.Last = append(p.Last, BundlePath(n, TileWidth))
			if n < p.Hashes {
				dropHashes(n)
			}
		}
	}
	for ; r.Proofs > 0 && p.Hashes < min(oldTiles, p.Entries) && len(p.Last) < maxPruned; p.Hashes++ {
		dropHashes(p.Hashes)
	}
	if len(p.Last) == 0 && p.Entries == from {
		return stuck
	}
	if err := l.Save(prunedFile, p); err != nil {
		return err
	}
	return errors.Join(stuck, l.remove(p.Last))
}

// remove deletes files, compressed or not.
func (l *Log) remove(names []string) error {
	for _, name := range names {
		path := l.disk.path(name)
		for _, path := range []string{path, path + compressedSuffix} {
			if err := durable.RemoveFile(path); err != nil && !errors.Is(err, fs.ErrNotExist) {
				return err
			}
		}
		// A file such as tile/entries/x001/999 is the last of its directory.
		if strings.HasSuffix(name, "/999") && strings.Contains(name, "/x") {
			defer sys.Remove(filepath.Dir(path)) // gets no more files; this fails unless it is empty
		}
	}
	return nil
}

type bundleAges struct{ written, expiry time.Time }

// ages returns when the last entry of a full bundle was written, and when the last of its certificates expires.
func (l *Log) ages(n int64) (written, expiry time.Time, err error) {
	if a, ok := l.known[n]; ok {
		return a.written, a.expiry, nil
	}
	data, err := l.readBundle(n)
	for i := 0; err == nil && i < TileWidth; i++ {
		var raw []byte
		var e *Entry
		raw, data, _ = CutEntry(data)
		if e, err = DecodeEntry(raw); err != nil {
			break
		}
		if cert, err := x509.ParseCertificate(e.Certificate); err == nil {
			e.NotAfter = &cert.NotAfter
		}
		written = clock.Later(written, e.Time)
		if e.NotAfter != nil && e.NotAfter.After(expiry) {
			expiry = *e.NotAfter
		}
	}
	if err != nil {
		return written, expiry, fmt.Errorf("pruning stopped at %s: %w", l.disk.path(BundlePath(n, TileWidth)), err)
	}
	l.known = collect.Put(l.known, n, bundleAges{written, expiry})
	return written, expiry, nil
}
