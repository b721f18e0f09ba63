package operator

import (
	"bytes"
	"errors"
	"fmt"
	"io/fs"
	"slices"
	"time"

	"github.com/chancery-project/chancery/ca/audit"
	"github.com/chancery-project/chancery/internal/clock"
	"github.com/chancery-project/chancery/internal/infile"
	"github.com/chancery-project/chancery/internal/text"
)

// gaps describes the periods after since for which the audit log's files are gone. The file PATH.starts lists, in
// order, the time of the first record of each file that the log has had. A start that no existing file begins with is a
// gap, which lasts until the next start that one does.
func gaps(path string, since time.Time) (out []string, _ error) {
	data, err := infile.Read(path+".starts", maxRecordBytes)
	// starts gets the last start at or before since, and all later ones.
	var starts []time.Time
	for line := range bytes.Lines(data) {
		if t, _, ok := headOf(line); ok && t.After(since) {
			starts = append(starts, t)
		} else if ok {
			starts = []time.Time{t}
		}
	}
	if errors.Is(err, fs.ErrNotExist) {
		return nil, nil
	} else if len(starts) == 0 {
		return nil, err
	}
	// Read the current file before listing the segments, because a rotation may turn it into one.
	have := []time.Time{firstTime(path)}
	segments, err := segmentsSince(path, starts[0].Add(-recordDisorder))
	for _, segment := range segments {
		have = append(have, firstTime(segment))
	}
	present := func(t time.Time) bool { return slices.ContainsFunc(have, t.Equal) }
	for i, start := range starts {
		// Consecutive missing files are reported as one gap.
		if present(start) || (i > 0 && !present(starts[i-1])) {
			continue
		}
		end := time.Now()
		if n := slices.IndexFunc(starts[i:], present); n >= 0 {
			end = starts[i+n]
		}
		out = append(out, fmt.Sprintf(
			"the audit log from %s to %s was moved away or deleted, except for its admin records",
			text.Time(clock.Later(start, since)), text.Time(end)))
	}
	return out, err
}

// firstTime returns the time of the first record in a file or its compressed form, or zero.
func firstTime(path string) (first time.Time) {
	read := func(line []byte, _ int64) error {
		first, _, _ = headOf(line)
		return fs.SkipAll
	}
	if f, err := infile.OpenGuarded(path); err == nil {
		defer f.Close()
		_ = audit.EachLine(f, read)
	} else {
		_ = compressedLines(path+".zst", read)
	}
	return first
}
