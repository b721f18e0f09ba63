package replica

import (
	"context"
	"errors"
	"log/slog"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/chancery-project/chancery/ca/audit"
	"github.com/chancery-project/chancery/ca/board"
	"github.com/chancery-project/chancery/ca/document"
	"github.com/chancery-project/chancery/internal/lib/notice"
)

// upgraded returns a world whose state an earlier release left in a format.
func upgraded(t *testing.T, format int) *world {
	w := newWorld(t)
	must(0, Change(t.Context(), w.store, w.sealer, func(d *document.Document) error {
		d.SetFormat(format, "a test")
		return nil
	}))
	return w
}

func watchMachines(d *document.Document) error {
	d.Purge.After = time.Hour
	return nil
}

func TestNoChangeRaisesTheFormatByAccident(t *testing.T) {
	w := upgraded(t, 5)
	h := w.open(w.config("a"))
	h.TakeLease(t.Context())
	for path, change := range map[string]func(context.Context, func(*document.Document) error) error{
		"Change": h.Change, "ChangeQuietly": h.ChangeQuietly, "Drive": h.ChangeAsLeader,
		"offline": func(ctx context.Context, f func(*document.Document) error) error {
			return Change(ctx, w.store, w.sealer, f)
		},
	} {
		for what, f := range map[string]func(*document.Document) error{
			"a newer field":      watchMachines,
			"an assigned format": func(d *document.Document) error { d.Format = 8; return watchMachines(d) },
			"a lower permit":     func(d *document.Document) error { d.PermitFormat(7, "rows"); return watchMachines(d) },
		} {
			err := change(notice.With(t.Context(), "alice", nil), f)
			if _, ok := errors.AsType[*document.FormatError](err); !ok || !strings.Contains(err.Error(), "state upgrade") {
				t.Errorf("%s with %s: %v", path, what, err)
			}
		}
		must(0, change(t.Context(), func(d *document.Document) error { d.PermitFormat(8, "nothing"); return count(d) }))
		if d, _ := w.stored(); d.Format != 5 {
			t.Fatalf("%s stored format %d", path, d.Format)
		}
	}
	if waiting := h.Waiting(); len(waiting) != 1 {
		t.Errorf("waiting: %q", waiting)
	}
}

func TestAPermittedRaiseWaitsForReplicasAndIsReported(t *testing.T) {
	w := upgraded(t, 5)
	var logged, followed strings.Builder
	var told string
	c := w.config("a")
	other := w.config("b")
	auditFile := filepath.Join(w.dir, "audit.jsonl")
	c.Log = must(audit.Open(auditFile))
	c.Logger = slog.New(slog.NewTextHandler(&logged, nil))
	other.Logger = slog.New(slog.NewTextHandler(&followed, nil))
	defer c.Log.Close()
	a := w.open(c)
	b := w.open(other)
	a.Follow(t.Context())
	raise := func(bReads int) error {
		records := board.Open(board.Config{
			Store: w.store, Sealer: w.sealer, Domain: td, Replica: "b", Format: bReads, Logger: w.config("b").Logger,
		})
		records.Own(func(n *board.Note) { n.LogID = b.LogID() })
		must(0, records.Write(t.Context()))
		return a.Change(notice.With(t.Context(), "alice", func(text string) { told += text }),
			func(d *document.Document) error { d.PermitFormat(8, "purging"); return watchMachines(d) })
	}
	if a.Allows(8, "purging") || len(a.Waiting()) != 1 {
		t.Errorf("format 5 allows format 8, or %q waits", a.Waiting())
	}
	if err := raise(5); err == nil || !strings.Contains(err.Error(), "replica b has not reported") || told != "" {
		t.Fatalf("beside an older replica: %v, and the admin was told %q", err, told)
	}
	must(0, raise(8))
	must(0, a.Change(t.Context(), func(d *document.Document) error { d.Purge = document.PurgeWatch{}; return nil }))
	b.Follow(t.Context())
	if d, _ := w.stored(); d.Format != 8 || len(a.Waiting()) > 0 {
		t.Errorf("format %d once the feature is off again, and %q waits", d.Format, a.Waiting())
	}
	for _, c := range []struct{ text, want string }{
		{told, "raised from 5 to 8 for purging. Releases up to 0.2.0 cannot start"},
		{told, "`chancery state downgrade --to 5`"},
		{logged.String(), `level=WARN msg="the state's format changed" from=5 to=8 reason=purging`},
		{followed.String(), "from=5 to=8"},
		{string(must(os.ReadFile(auditFile))), "state format 5 to 8 for purging"},
		{string(must(os.ReadFile(auditFile))), "alice"},
	} {
		if strings.Count(c.text, c.want) != 1 {
			t.Errorf("want %q once in %s", c.want, c.text)
		}
	}
}

func TestInvariant10TheFormatIsNotRaisedWithoutAnAuditRecord(t *testing.T) {
	w := upgraded(t, 5)
	c := w.config("a")
	c.Log = must(audit.Open(filepath.Join(w.dir, "audit.jsonl")))
	h := w.open(c)
	c.Log.Close()
	err := h.Change(t.Context(), func(d *document.Document) error { d.SetFormat(8, "a test"); return nil })
	if d, _ := w.stored(); err == nil || d.Format != 5 {
		t.Errorf("format %d: %v", d.Format, err)
	}
}

func TestALongLifetimeWaitsForTheUpgrade(t *testing.T) {
	w := upgraded(t, 8)
	c := w.config("a")
	c.MaxTTL = 48 * time.Hour
	h := w.open(c)
	if d := h.Document(); d.Format != 8 || len(h.Waiting()) != 1 {
		t.Errorf("format %d, and %q waits", d.Format, h.Waiting())
	}
}
