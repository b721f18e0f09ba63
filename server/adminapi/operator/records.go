package operator

import (
	"bytes"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"time"

	"github.com/chancery-project/chancery/api/adminv1"
	"github.com/chancery-project/chancery/ca/audit"
	"github.com/chancery-project/chancery/internal/sys"
	"github.com/chancery-project/chancery/internal/text"
)

// This file searches the audit log. Its current file is PATH. A rotation renames that to a segment, PATH.TIME, which is
// later compressed to PATH.TIME.zst. PATH.admin has a copy of the admin records, and PATH.starts the time at which each
// file began.

const (
	// MaxRecords is the highest limit of a request for audit records.
	MaxRecords = 10_000
	// maxRecordBytes bounds the records in one response.
	maxRecordBytes = 16 << 20
	// maxScanned bounds the bytes that one request searches.
	maxScanned = 512 << 20
	// maxGaps bounds the missing periods that a response names.
	maxGaps = 10
	// recordDisorder is how much older than its predecessors a record may be before the search ends.
	recordDisorder = time.Minute
	// segmentTime is the time format in the suffix of a segment.
	segmentTime = "20060102T150405.000Z"
)

var errScanLimit = errors.New("scan limit reached")

// ListAuditRecords returns the newest matching records of this server's audit log.
func (s *Service) ListAuditRecords(
	ctx context.Context, q *adminv1.ListAuditRecordsRequest,
) (resp *adminv1.AuditRecords, err error) {
	err = s.read(ctx, "log events", func(*reader) error {
		resp, err = ReadRecords(ctx, s.config.AuditLog, q)
		return err
	})
	return resp, err
}

// ReadRecords returns the newest matching records of an audit log and its rotated segments. It reads backward from the
// end, so its cost depends on the period and not on the size of the log.
func ReadRecords(
	ctx context.Context, path string, q *adminv1.ListAuditRecordsRequest,
) (*adminv1.AuditRecords, error) {
	return readRecords(ctx, path, q, maxScanned)
}

// readRecords is ReadRecords with a limit on the bytes to scan.
func readRecords(
	ctx context.Context, path string, q *adminv1.ListAuditRecordsRequest, budget int64,
) (*adminv1.AuditRecords, error) {
	if q.GetLimit() < 1 || q.GetLimit() > MaxRecords {
		return nil, fmt.Errorf("limit %d is out of range (1-%d)", q.GetLimit(), MaxRecords)
	}
	s := &recordSearch{ctx: ctx, query: q, since: q.GetSince().AsTime(), budget: budget, files: map[string]string{}}
	resp := new(adminv1.AuditRecords)
	switch err := s.log(path); {
	case errors.Is(err, errScanLimit):
		resp.Incomplete = fmt.Sprintf("only the newest %d MiB of the audit log were searched, back to %s",
			budget>>20, s.reached.Format(time.RFC3339))
	case err != nil:
		return nil, fmt.Errorf("reading audit log: %w", err)
	case !s.adminOnly():
		from := s.since
		if s.more { // older records are not wanted
			from = s.oldest
		}
		missing, err := gaps(path, from)
		if err != nil {
			missing = append(missing, err.Error())
		}
		resp.Incomplete = strings.Join(text.First(missing, maxGaps), "; ")
	}
	slices.Reverse(s.found)
	resp.Records = s.found
	resp.More = s.more
	return resp, nil
}

// recordSearch collects records, newest first.
type recordSearch struct {
	ctx    context.Context
	query  *adminv1.ListAuditRecordsRequest
	since  time.Time
	budget int64 // bytes left to scan

	found      [][]byte
	size       int               // the bytes of found
	files      map[string]string // where each record was found; during a rotation, two files can have it
	reached    time.Time         // time of the last record that was scanned
	oldest     time.Time         // of the last record that was found
	more, done bool              // more records match than the response holds; the search has ended
}

// log searches the current file, and then the segments. Listing them second ensures that a rotation hides no record.
func (s *recordSearch) log(path string) error {
	info, err := os.Stat(path)
	if errors.Is(err, fs.ErrNotExist) { // a rotation creates the next file at once
		time.Sleep(10 * time.Millisecond)
		info, err = os.Stat(path)
	}
	// A missing file is an error only if PATH.starts is missing too. Otherwise the file was moved away.
	if _, startsErr := os.Stat(path + ".starts"); err != nil && startsErr != nil {
		return err
	} else if err == nil && !info.Mode().IsRegular() {
		return fmt.Errorf("%s is not a regular file; read the records where they are collected", path)
	}
	if err := s.plain(path); (err != nil && !errors.Is(err, fs.ErrNotExist)) || s.done {
		return err
	}
	segments, err := segmentsSince(path, s.since.Add(-recordDisorder))
	if err != nil {
		return err
	}
	for _, segment := range segments {
		err := s.plain(segment)
		if errors.Is(err, fs.ErrNotExist) && !s.adminOnly() {
			err = s.compressed(segment + ".zst")
		}
		if (err != nil && !errors.Is(err, fs.ErrNotExist)) || s.done {
			return err
		}
	}
	return sys.IgnoreMissing(s.plain(path + ".admin"))
}

// adminOnly reports whether the query asks only for admin records, all of which PATH.admin has.
func (s *recordSearch) adminOnly() bool {
	return slices.Equal(s.query.GetEvents(), []string{string(audit.Admin)})
}

// segmentsSince returns the uncompressed names of the segments that were rotated after t, newest first.
func segmentsSince(path string, t time.Time) (names []string, err error) {
	files, err := os.ReadDir(filepath.Dir(path))
	for _, f := range slices.Backward(files) {
		stamp, ours := strings.CutPrefix(strings.TrimSuffix(f.Name(), ".zst"), filepath.Base(path)+".")
		if rotated, err := time.Parse(segmentTime, stamp); ours && err == nil && !rotated.Before(t) {
			names = append(names, path+"."+stamp)
		}
	}
	return slices.Compact(names), err
}

// plain searches an uncompressed file from its end.
func (s *recordSearch) plain(path string) error {
	return linesBackward(path, func(line []byte, size int64) (bool, error) {
		if err := s.scan(size); err != nil {
			return false, err
		}
		if s.matches(line) {
			s.add(path, line)
		}
		// An old record in PATH.admin does not end the search, because that file is out of order wherever it had to
		// catch up.
		if !strings.HasSuffix(path, ".admin") {
			s.passed(line)
		}
		return !s.done, nil
	})
}

// compressed searches a segment that can only be read forward. It keeps just the matches that may fit the response.
func (s *recordSearch) compressed(path string) error {
	var newest [][]byte
	var oldest []byte
	size := 0
	err := compressedLines(path, func(line []byte, scanned int64) error {
		if oldest == nil {
			oldest = bytes.Clone(line)
		}
		if s.matches(line) {
			newest = append(newest, bytes.Clone(line))
			size += len(line)
		}
		for len(newest) > 2*MaxRecords+1 || size > 3*maxRecordBytes { // duplicates do not count toward the limit
			newest, size = newest[1:], size-len(newest[0])
		}
		return s.scan(scanned)
	})
	if err != nil {
		return err
	}
	for _, line := range slices.Backward(newest) {
		s.add(path, line)
		if s.done {
			break
		}
	}
	s.passed(oldest)
	return nil
}

// scan charges a line and its newline to the budget. It fails when the budget is used up or the call is canceled.
func (s *recordSearch) scan(size int64) error {
	s.budget -= size + 1
	if s.budget < 0 {
		return errScanLimit
	}
	return s.ctx.Err()
}

// passed notes how far back the search has come, and ends it at a record that is clearly older than the period.
func (s *recordSearch) passed(line []byte) {
	if t, _, ok := headOf(line); ok {
		s.reached = t
		s.done = s.done || t.Before(s.since.Add(-recordDisorder))
	}
}

// add adds a matching record, unless another file had it too. If the response is full, it ends the search instead.
func (s *recordSearch) add(path string, line []byte) {
	if other, seen := s.files[string(line)]; seen && other != path {
		return
	}
	if len(s.found) == int(s.query.GetLimit()) || s.size+len(line) > maxRecordBytes {
		s.more = true
		s.done = true
		return
	}
	s.files[string(line)] = path
	s.found = append(s.found, bytes.Clone(line))
	s.size += len(line)
	s.oldest, _, _ = headOf(line)
}

// matches applies the query. It rejects a line that a crash truncated.
func (s *recordSearch) matches(line []byte) bool {
	t, event, ok := headOf(line)
	events := s.query.GetEvents()
	actor := s.query.GetActor()
	if !ok || t.Before(s.since) || (len(events) > 0 && !slices.Contains(events, string(event))) {
		return false
	}
	// Avoid decoding a record that has neither field in which the actor could be.
	if actor != "" && !bytes.Contains(line, []byte(`"actor":`)) && !bytes.Contains(line, []byte(`"user":`)) {
		return false
	}
	var r audit.Record
	return json.Unmarshal(line, &r) == nil &&
		(strings.Contains(r.Actor, actor) || strings.Contains(r.Requester.User, actor))
}

// headOf returns the time and the event, with which every record starts, without decoding the rest.
func headOf(line []byte) (t time.Time, event []byte, ok bool) {
	rest, ok := bytes.CutPrefix(line, []byte(`{"time":"`))
	stamp, rest, _ := bytes.Cut(rest, []byte(`","event":"`))
	event, _, _ = bytes.Cut(rest, []byte(`"`))
	ok = ok && t.UnmarshalText(stamp) == nil
	return t, event, ok
}
