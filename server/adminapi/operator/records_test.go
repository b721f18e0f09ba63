package operator

import (
	"encoding/json"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	"google.golang.org/protobuf/types/known/timestamppb"

	"github.com/chancery-project/chancery/api/adminv1"
	"github.com/chancery-project/chancery/ca/audit"
)

var day0 = time.Date(2026, 1, 1, 0, 0, 0, 0, time.UTC)

func day(n int) time.Time { return day0.AddDate(0, 0, n) }

// fourDays writes a log whose first day was deleted, whose next two are compressed, and whose last is current. Each day
// N has the records aN (by alice), dN (denied) and bN (by bob), and enough others to fill several blocks.
func fourDays(t *testing.T) string {
	path := filepath.Join(t.TempDir(), "audit.jsonl")
	log, err := openLog(path)
	must(t, err)
	defer log.Close()
	for n := range 4 {
		at := day(n)
		must(t, log.AppendAsync(audit.Record{Time: at, Event: audit.Admin, Actor: "alice", Detail: fmt.Sprint("a", n)}))
		for range 600 {
			at = at.Add(time.Second)
			must(t, log.AppendAsync(audit.Record{Time: at, Event: audit.JWT, Detail: strings.Repeat("x", 1000)}))
		}
		must(t, log.AppendAsync(audit.Record{Time: at, Event: audit.Denied, Detail: fmt.Sprint("d", n)}))
		must(t, log.Append(audit.Record{Time: at, Event: audit.Admin, Actor: "bob", Detail: fmt.Sprint("b", n)}))
		if n < 3 {
			must(t, log.Maintain(36*time.Hour, day(n+1)))
		}
	}
	f, err := os.OpenFile(path, os.O_WRONLY|os.O_APPEND, 0)
	must(t, err)
	defer f.Close()
	_, err = f.WriteString(`{"time":"2026-01-04T01:00:00Z","event":"admin","actor":"cut off`)
	must(t, err)
	return path
}

func details(t *testing.T, resp *adminv1.AuditRecords) string {
	var all []string
	for _, line := range resp.GetRecords() {
		var r audit.Record
		must(t, json.Unmarshal(line, &r))
		all = append(all, r.Detail)
	}
	return strings.Join(all, " ")
}

func TestReadRecords(t *testing.T) {
	path := fourDays(t)
	query := func(since time.Time, events, actor string, limit uint32) *adminv1.ListAuditRecordsRequest {
		return &adminv1.ListAuditRecordsRequest{
			Since: timestamppb.New(since), Events: strings.Fields(events), Actor: actor, Limit: limit,
		}
	}
	for _, c := range []struct {
		q    *adminv1.ListAuditRecordsRequest
		want string
		more bool
	}{
		{query(day(3), "admin denied", "", 100), "a3 d3 b3", false},
		{query(day(2).Add(time.Minute), "admin denied", "", 100), "d2 b2 a3 d3 b3", false},
		{query(day0, "admin", "", 100), "a0 b0 a1 b1 a2 b2 a3 b3", false},
		{query(day0, "denied", "", 100), "d1 d2 d3", false},
		{query(day0, "", "ali", 100), "a0 a1 a2 a3", false},
		{query(day0, "admin denied", "", 4), "b2 a3 d3 b3", true},
		{query(day0, "denied", "", 3), "d1 d2 d3", false},
		{query(day(5), "", "", 100), "", false},
	} {
		resp, err := ReadRecords(t.Context(), path, c.q)
		gap := ""
		if c.q.GetSince().AsTime().Equal(day0) && !c.more && !slices.Equal(c.q.GetEvents(), []string{"admin"}) {
			gap = gapOf(day0, day(1))
		}
		if got := details(t, resp); err != nil || got != c.want || resp.GetMore() != c.more || resp.Incomplete != gap {
			t.Errorf("%v: got %q (more: %t), want %q: %v", c.q, got, resp.GetMore(), c.want, err)
		}
	}

	// A recent period costs only its own bytes, and a search that runs out of its budget says so.
	resp, err := readRecords(t.Context(), path, query(day(3).Add(9*time.Minute), "admin", "", 100), 200<<10)
	if err != nil || details(t, resp) != "b3" || resp.Incomplete != "" {
		t.Errorf("%v, %v", resp, err)
	}
	resp, err = readRecords(t.Context(), path, query(day0, "denied", "", 100), 1<<20)
	if err != nil || details(t, resp) != "d3" || !strings.Contains(resp.Incomplete, "back to 2026-01-04T00:00:00Z") {
		t.Errorf("%v, %v", resp, err)
	}

	for want, c := range map[string]struct {
		path  string
		limit uint32
	}{
		"out of range": {path, MaxRecords + 1}, "not a regular file": {filepath.Dir(path), 1},
		"no such file": {path + "-absent", 1},
	} {
		if _, err := ReadRecords(t.Context(), c.path, query(day0, "", "", c.limit)); err == nil ||
			!strings.Contains(err.Error(), want) {
			t.Errorf("want %q, got %v", want, err)
		}
	}
}

func gapOf(from, to time.Time) string {
	return fmt.Sprintf("the audit log from %s to %s was moved away or deleted, except for its admin records",
		from.Format(time.RFC3339), to.Format(time.RFC3339))
}

// Day 0 is in one of the server's own segments, another tool takes day 1 away, and day 2 is current.
func TestAdminRecordsSurviveLogrotate(t *testing.T) {
	for name, rotate := range map[string]func(path string, log *audit.Log) *audit.Log{
		"move and SIGHUP": func(path string, log *audit.Log) *audit.Log {
			must(t, os.Rename(path, path+".1"))
			log.Reopen()
			return log
		},
		"copytruncate": func(path string, log *audit.Log) *audit.Log {
			must(t, os.Truncate(path, 0))
			return log
		},
		"while stopped, after an upgrade": func(path string, log *audit.Log) *audit.Log {
			must(t, log.Close())
			kept, err := os.ReadFile(path + ".admin")
			must(t, err)
			first, _, _ := strings.Cut(string(kept), "\n") // an earlier release has only copied the segment's
			must(t, errors.Join(os.WriteFile(path+".admin", []byte(first+"\n"), 0o600), os.Remove(path+".starts")))
			for range 2 {
				log, err = openLog(path)
				must(t, errors.Join(err, log.Close()))
			}
			must(t, os.Rename(path, path+".1"))
			log, err = openLog(path)
			must(t, err)
			return log
		},
	} {
		path := filepath.Join(t.TempDir(), "audit.jsonl")
		log, err := openLog(path)
		must(t, err)
		write := func(n int) {
			must(t, log.Append(audit.Record{Time: day(n), Event: audit.Denied, Detail: fmt.Sprint("d", n)}))
			must(t, log.Append(audit.Record{Time: day(n), Event: audit.Admin, Detail: fmt.Sprint("a", n)}))
		}
		write(0)
		must(t, log.Maintain(0, day(1)))
		write(1)
		log = rotate(path, log)
		write(2)
		must(t, log.Close())
		for _, c := range []struct {
			since            time.Time
			event, want, gap string
		}{
			{day0, "admin", "a0 a1 a2", ""},
			{day0, "denied", "d0 d2", gapOf(day(1), day(2))},
			{day(1).Add(time.Hour), "denied", "d2", gapOf(day(1).Add(time.Hour), day(2))},
			{day(2), "denied", "d2", ""},
		} {
			q := &adminv1.ListAuditRecordsRequest{Since: timestamppb.New(c.since), Events: []string{c.event}, Limit: 9}
			resp, err := ReadRecords(t.Context(), path, q)
			if got := details(t, resp); err != nil || got != c.want || resp.GetIncomplete() != c.gap {
				t.Errorf("%s: %v: got %q and %q, %v; want %q and %q", name, q, got, resp.GetIncomplete(), err, c.want, c.gap)
			}
		}
	}
}

// A copy that cannot be written stops no action. Maintenance reports it, and later makes up for it.
func TestAFailedCopyIsMadeUpFor(t *testing.T) {
	path := filepath.Join(t.TempDir(), "audit.jsonl")
	must(t, os.Mkdir(path+".admin", 0o700))
	log, err := openLog(path)
	must(t, err)
	defer log.Close()
	must(t, log.Append(audit.Record{Event: audit.Admin, Detail: "a"}))
	if log.Maintain(0, time.Now()) == nil {
		t.Error("maintenance does not report the missing copy")
	}
	must(t, errors.Join(os.Remove(path+".admin"), log.Maintain(0, time.Now()), os.Truncate(path, 0)))
	q := &adminv1.ListAuditRecordsRequest{Since: timestamppb.New(day0), Events: []string{"admin"}, Limit: 9}
	if resp, err := ReadRecords(t.Context(), path, q); err != nil || details(t, resp) != "a" {
		t.Errorf("got %v, %v", resp, err)
	}
}

func openLog(path string) (*audit.Log, error) {
	log, err := audit.Open(path)
	if err == nil {
		log.KeepHistory()
	}
	return log, err
}
