package issuelog

import (
	"errors"
	"log/slog"
	"os"
	"path/filepath"
	"testing"
	"time"

	"github.com/chancery-project/chancery/ca/audit"
)

// A copy of a running log can have a newer index than its checkpoint, and then go on with other entries.
func TestAnIndexOfAnotherHistoryIsIgnored(t *testing.T) {
	now := time.Now()
	// grow appends an entry bundle in which one intent expires at expiry and the others have long expired.
	grow := func(dir string, expiry time.Time) *Log {
		l, err := Open(Config{Dir: dir, Logger: slog.New(slog.DiscardHandler)})
		if err != nil {
			t.Fatal(err)
		}
		records := make([]audit.Record, TileWidth)
		for i := range records {
			records[i] = audit.Record{Time: now, Event: audit.Intent, Serial: "01", NotAfter: new(now.Add(-48 * time.Hour))}
		}
		records[100].NotAfter = &expiry
		if err := errors.Join(l.Write(records), l.Close()); err != nil {
			t.Fatal(err)
		}
		return l
	}
	original := filepath.Join(t.TempDir(), "log")
	copied := filepath.Join(t.TempDir(), "log")
	_, err := Create(original, "test/1")
	if err := errors.Join(err, os.CopyFS(copied, os.DirFS(original)), os.Chmod(copied+"/"+keyFile, 0o600)); err != nil {
		t.Fatal(err)
	}
	expiry := now.Add(-time.Hour)
	l := grow(original, expiry)
	index := l.index(t.Context())
	if l.Expired(0, expiry) || !l.Expired(0, expiry.Add(time.Second)) || l.Expired(1, now) {
		t.Errorf("the index is %v", index)
	}
	if err := errors.Join(l.Save(expiriesFile, index), grow(copied, now.Add(time.Hour)).Save(expiriesFile, index)); err != nil {
		t.Fatal(err)
	}
	for dir, want := range map[string]bool{original: true, copied: false} {
		if got := grow(dir, now).Expired(0, now); got != want {
			t.Errorf("%s: the first bundle counts as expired: %t", dir, got)
		}
	}
}
