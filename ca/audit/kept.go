package audit

import (
	"bytes"
	"crypto/sha256"
	"errors"
	"io/fs"
	"os"
	"time"

	"github.com/chancery-project/chancery/internal/durable"
	"github.com/chancery-project/chancery/internal/infile"
	"github.com/chancery-project/chancery/internal/sys"
)

// Two files outlast the log's rotation, whether the server or another tool does it. Neither is ever pruned.
const (
	// adminSuffix names the file with a copy of each admin record.
	adminSuffix = ".admin"
	// startsSuffix names the file with a line for each file that the log has had: the time of its first record. A
	// search can tell from it which periods are gone.
	startsSuffix = ".starts"
)

var adminMark = []byte(`"event":"admin"`)

// KeepHistory makes the log update both files with each write, unless it is not a regular file. Call it before the
// first record.
func (l *Log) KeepHistory() {
	if info, err := os.Lstat(l.path); err == nil && info.Mode().IsRegular() {
		l.keeps = true
		_ = l.catchUp() // Maintain repeats it, and returns the error
	}
}

// keep updates both files for lines that are about to be written. The two files are written before the log, so that a
// crash cannot leave an admin record without its copy. A failure stops no action: the log itself has the record. Caller
// holds io.
func (l *Log) keep(lines []byte) {
	info, err := l.file.Stat()
	if err == nil && info.Size() == 0 {
		err = appendLines(l.path+startsSuffix, startLine(firstTime(bytes.NewReader(lines))))
	}
	var admin []byte
	for line := range bytes.Lines(lines) {
		if bytes.Contains(line, adminMark) {
			admin = append(admin, line...)
		}
	}
	if errors.Join(err, appendLines(l.path+adminSuffix, admin)) != nil {
		l.behind.Store(true)
	}
}

func startLine(t time.Time) []byte {
	return append((&Record{Time: t, Event: Started}).AppendJSON(nil), '\n')
}

// catchUp repeats what keep has failed to do, and does it for a file whose start was never noted.
func (l *Log) catchUp() error {
	first := l.firstTime()
	starts, _ := infile.Read(l.path+startsSuffix, maxSegment) // if it is unreadable, appending fails too
	noted := first.IsZero() || bytes.Contains(starts, startLine(first))
	if !l.behind.Swap(false) && noted {
		return nil
	}
	err := l.copyAdmin(l.path)
	if err == nil && !noted {
		err = appendLines(l.path+startsSuffix, startLine(first))
	}
	if err != nil {
		l.behind.Store(true)
	}
	return err
}

// copyAdmin copies the admin records of a file that have no copy yet, with long ones abridged.
func (l *Log) copyAdmin(path string) error {
	var lines [][]byte
	lacking := map[[sha256.Size]byte]bool{}
	err := eachAdmin(path, func(line []byte) {
		lines = append(lines, bytes.Clone(line))
		lacking[sha256.Sum256(line)] = true
	})
	if err != nil || len(lines) == 0 {
		return err
	}
	err = eachAdmin(l.path+adminSuffix, func(line []byte) { delete(lacking, sha256.Sum256(line)) })
	if err != nil && !errors.Is(err, fs.ErrNotExist) {
		return err
	}
	var missing []byte
	for _, line := range lines {
		if lacking[sha256.Sum256(line)] {
			missing = append(append(missing, line...), '\n')
		}
	}
	return appendLines(l.path+adminSuffix, missing)
}

func eachAdmin(path string, each func(line []byte)) error {
	f, err := sys.OpenFile(path, os.O_RDONLY, 0)
	if err != nil {
		return err
	}
	defer f.Close()
	return EachLine(f, func(line []byte, _ int64) error {
		if bytes.Contains(line, adminMark) {
			each(line)
		}
		return nil
	})
}

// appendLines durably appends to a file, which it creates if necessary.
func appendLines(path string, lines []byte) error {
	if len(lines) == 0 {
		return nil
	}
	f, err := openLines(path)
	if err != nil {
		return err
	}
	return errors.Join(writeLines(f, lines), f.Close())
}

func writeLines(f *durable.File, lines []byte) error {
	if _, err := f.Write(lines); err != nil {
		return err
	}
	return f.SyncData()
}
