package audit

import (
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"os"
	"path/filepath"
	"strings"
	"time"

	"github.com/klauspost/compress/zstd"

	"github.com/chancery-project/chancery/internal/durable"
	"github.com/chancery-project/chancery/internal/sys"
)

const (
	// A segment is a rotated file, named PATH.TIME and then PATH.TIME.zst.
	segmentTime = "20060102T150405.000Z"
	maxSegment  = 64 << 20
)

// Maintain rotates the log daily or at 64 MiB, compresses rotated segments, and deletes those older than the retention,
// unless that is zero. It leaves a log alone that is not a regular file. Calls must not overlap.
func (l *Log) Maintain(retention time.Duration, now time.Time) error {
	return l.MaintainAt(maxSegment, retention, now)
}

// MaintainAt is Maintain for a small disk: it rotates the log at the given size, if that is less than 64 MiB.
func (l *Log) MaintainAt(size int64, retention time.Duration, now time.Time) error {
	info, err := os.Lstat(l.path)
	if err != nil || !info.Mode().IsRegular() {
		return nil
	}
	period := 24 * time.Hour
	if retention > 0 {
		period = min(period, retention/4)
	}
	unkept := l.catchUp()
	if info.Size() >= min(size, maxSegment) || (info.Size() > 0 && now.Sub(l.firstTime()).Abs() >= period) {
		err = l.rotate(l.path + "." + now.UTC().Format(segmentTime))
	}
	dir := filepath.Dir(l.path)
	files, listErr := os.ReadDir(dir) // oldest first, so deleting makes room for compressing
	errs := []error{unkept, err, listErr}
	for _, f := range files {
		stamp, ours := strings.CutPrefix(f.Name(), filepath.Base(l.path)+".")
		stamp, compressed := strings.CutSuffix(stamp, ".zst")
		switch rotated, err := time.Parse(segmentTime, stamp); {
		case !ours || err != nil: // not a segment of this log
		case !compressed:
			errs = append(errs, l.compress(filepath.Join(dir, f.Name())))
		case retention > 0 && now.Sub(rotated) > retention:
			errs = append(errs, durable.RemoveFile(filepath.Join(dir, f.Name())))
		}
	}
	return errors.Join(errs...)
}

// Segment is a rotated and compressed part of the log.
type Segment struct {
	Path    string
	Rotated time.Time // no record in it is later
	Bytes   int64
}

// Remove deletes the segment. Its admin records are kept in another file.
func (s Segment) Remove() error { return durable.RemoveFile(s.Path) }

// Segments returns the compressed segments, oldest first, and the size of all of the log's files.
func (l *Log) Segments() (all []Segment, total int64, err error) {
	dir := filepath.Dir(l.path)
	files, err := os.ReadDir(dir)
	for _, f := range files {
		suffix, ours := strings.CutPrefix(f.Name(), filepath.Base(l.path))
		stamp, compressed := strings.CutSuffix(suffix, ".zst")
		rotated, timeErr := time.Parse(segmentTime, strings.TrimPrefix(stamp, "."))
		live := suffix == "" || suffix == adminSuffix
		if !ours || (!live && timeErr != nil) {
			continue
		}
		info, err := f.Info()
		if err != nil {
			continue // it was moved away
		}
		total += info.Size()
		// While the original exists, its admin records may not have been copied.
		if _, err := os.Lstat(l.path + stamp); compressed && err != nil {
			all = append(all, Segment{filepath.Join(dir, f.Name()), rotated, info.Size()})
		}
	}
	return all, total, err
}

// firstTime returns the time of the file's first record, or zero if it is unreadable.
func (l *Log) firstTime() time.Time {
	f, err := sys.OpenFile(l.path, os.O_RDONLY, 0)
	if err != nil {
		return time.Time{}
	}
	defer f.Close()
	return firstTime(f)
}

func firstTime(lines io.Reader) time.Time {
	var first Record
	json.NewDecoder(lines).Decode(&first)
	return first.Time
}

func (l *Log) rotate(segment string) error {
	l.io.Lock()
	defer l.io.Unlock()
	if err := durable.RenameFile(l.path, segment); err != nil {
		return err
	}
	if l.file != nil {
		l.file.Close()
		l.file = nil
	}
	return l.open()
}

// compress replaces a rotated file with its compressed form, and copies its admin records. It removes the original
// last, so that after a crash it starts over.
func (l *Log) compress(segment string) error {
	if err := writeCompressed(segment, segment+".zst"); err != nil {
		durable.RemoveFile(segment + ".zst")
		return fmt.Errorf("compressing %s: %w", segment, err)
	}
	if err := errors.Join(l.copyAdmin(segment), durable.SyncDirectory(filepath.Dir(segment))); err != nil {
		return err
	}
	return durable.RemoveFile(segment)
}

func writeCompressed(from, to string) error {
	in, err := sys.OpenFile(from, os.O_RDONLY, 0)
	if err != nil {
		return err
	}
	defer in.Close()
	out, err := durable.OpenFile(to, os.O_WRONLY|os.O_CREATE|os.O_TRUNC, 0o600)
	if err != nil {
		return err
	}
	defer out.Close()
	encoder, err := zstd.NewWriter(out, zstd.WithEncoderConcurrency(1), zstd.WithWindowSize(1<<20))
	if err != nil {
		return err
	}
	_, err = io.Copy(encoder, in)
	return errors.Join(err, encoder.Close(), out.Sync())
}
