package operator

import (
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"google.golang.org/protobuf/types/known/timestamppb"

	"github.com/chancery-project/chancery/api/adminv1"
	"github.com/chancery-project/chancery/ca/audit"
)

// A stored record may have any size.
func TestLongLinesDoNotBlindReaders(t *testing.T) {
	const head = `{"time":"2026-01-01T00:00:0%dZ","event":"admin","actor":"victor","detail":"`
	var text strings.Builder
	var want []string
	for i, size := range []int{6 << 20, 100, audit.MaxLine, audit.MaxLine + 1, 2 * (audit.MaxLine + 1), 100, 1 << 20} {
		start := fmt.Sprintf(head, i)
		detail := strings.Repeat("x", size-len(start)-2)
		if text.WriteString(start + detail + "\"}\n"); size > audit.MaxLine {
			detail = fmt.Sprintf("a record of %d bytes is too long to show", size)
		}
		want = append(want, detail)
	}
	text.WriteString(strings.Repeat("\x00", 1<<20)) // as a crash can leave
	path := filepath.Join(t.TempDir(), "audit.jsonl")
	must(t, os.WriteFile(path, []byte(text.String()), 0o600))
	check := func(where string, events ...string) {
		resp, err := ReadRecords(t.Context(), path, &adminv1.ListAuditRecordsRequest{
			Since: timestamppb.New(day0), Events: events, Actor: "victor", Limit: 100,
		})
		if got := details(t, resp); err != nil || got != strings.Join(want, " ") || resp.More || resp.Incomplete != "" {
			t.Errorf("%s: got %d records, %.200q: %v", where, len(resp.GetRecords()), got, err)
		}
	}
	check("the current file")
	log, err := audit.Open(path)
	must(t, err)
	defer log.Close()
	must(t, log.Maintain(0, day(2)))
	check("the admin records", "admin")
	must(t, os.Remove(path+".admin"))
	check("a compressed segment")
}
