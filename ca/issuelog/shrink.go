package issuelog

import (
	"context"
	"errors"
	"io/fs"
	"maps"
	"math/bits"
	"os"
	"path/filepath"
	"slices"
	"time"
)

// samples is how many bundles Usage looks at, at most.
const samples = 32

// Cut says what Shrink may delete. It never deletes the entry of an unexpired certificate.
type Cut struct {
	// Written is the latest time at which a deleted entry may have been written.
	Written time.Time
	// Recent also allows the entries of certificates that have expired so recently that CRLs still list them.
	Recent bool
	// Proofs also allows the leaf hashes of deleted entries, after which only archived checkpoints can be verified.
	Proofs bool
}

// Shrink deletes the oldest parts of the log, regardless of their retention, until it has freed the given number of
// bytes or nothing is left to delete. It returns how many it freed. It does not block writers.
func (l *Log) Shrink(ctx context.Context, bytes int64, c Cut, now time.Time) (freed int64, stuck error) {
	l.maintaining.Lock()
	defer l.maintaining.Unlock()
	head, p, err := l.extent()
	if err != nil {
		return 0, err
	}
	needed, _, err := l.archived(now)
	if err := errors.Join(err, l.remove(p.Last)); err != nil {
		return 0, err
	}
	p.Last = nil
	from := p.Entries
	expired := now.Add(-expiryGrace)
	if c.Recent {
		expired = now
	}
	more := func() bool { return freed < bytes && ctx.Err() == nil }
	drop := func(name string) {
		p.Last = append(p.Last, name)
		freed += l.sizeOf(name)
	}
	dropHashes := func(n int64) {
		if p.Lacks(n) && !needed[n] {
			drop(TilePath(0, n, TileWidth))
		}
	}
	dropExpired := func(n int64) {
		if p.Kept[n].Before(expired) {
			delete(p.Kept, n)
			drop(BundlePath(n, TileWidth))
			if n < p.Hashes {
				dropHashes(n)
			}
		}
	}
	// The order is: bundles that were kept only for their unexpired certificates, then further bundles from the oldest
	// on, and last the leaf hashes.
	for _, n := range slices.Sorted(maps.Keys(p.Kept)) {
		if more() {
			dropExpired(n)
		}
	}
	for more() && p.Entries < head.Size/TileWidth {
		var written, expiry time.Time
		if written, expiry, stuck = l.ages(p.Entries); stuck != nil || written.After(c.Written) {
			break
		}
		p.Kept[p.Entries] = expiry
		p.Entries++
		dropExpired(p.Entries - 1)
	}
	for ; c.Proofs && more() && p.Hashes < p.Entries; p.Hashes++ {
		dropHashes(p.Hashes)
	}
	if len(p.Last) == 0 && p.Entries == from {
		return 0, stuck
	}
	if err := l.Save(prunedFile, p); err != nil {
		return 0, err
	}
	return freed, errors.Join(stuck, l.remove(p.Last))
}

// sizeOf returns the size of a file, compressed or not.
func (l *Log) sizeOf(name string) (bytes int64) {
	for _, name := range []string{name, name + compressedSuffix} {
		if info, err := os.Stat(l.disk.path(name)); err == nil {
			bytes += info.Size()
		}
	}
	return bytes
}

// Usage returns the size of the log's files, and an estimate of how much of it Shrink could free without giving up
// proofs. It visits every file.
func (l *Log) Usage(now time.Time) (total, expired int64, err error) {
	l.maintaining.Lock()
	defer l.maintaining.Unlock()
	dir := l.disk.dir + string(filepath.Separator) // it may be a symbolic link
	err = filepath.WalkDir(dir, func(_ string, e fs.DirEntry, err error) error {
		if err == nil && !e.IsDir() {
			var info fs.FileInfo
			if info, err = e.Info(); err == nil {
				total += info.Size()
			}
		}
		if errors.Is(err, fs.ErrNotExist) || errors.Is(err, fs.ErrPermission) { // a replaced tile, or lost+found
			return nil
		}
		return err
	})
	head, p, extentErr := l.extent()
	if err := errors.Join(err, extentErr); err != nil {
		return 0, 0, err
	}
	for n, expiry := range p.Kept {
		if expiry.Before(now) {
			expired += l.sizeOf(BundlePath(n, TileWidth))
		}
	}
	end := head.Size / TileWidth
	// Every step-th bundle is sampled. The step is a power of two, so that the next call samples mostly the same
	// bundles, whose ages are cached.
	step := int64(1) << bits.Len64(uint64(end-p.Entries)/samples)
	for n := (p.Entries + step - 1) / step * step; n < end; n += step {
		if _, expiry, err := l.ages(n); err == nil && expiry.Before(now) {
			expired += l.sizeOf(BundlePath(n, TileWidth)) * min(step, end-n)
		}
	}
	return total, min(expired, total), nil
}
