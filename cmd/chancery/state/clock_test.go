package state

import (
	"log/slog"
	"testing"
	"time"

	"github.com/chancery-project/chancery/ca/statusrecord"
	"github.com/chancery-project/chancery/internal/clock/clocktest"
)

func TestRecordFromTheFutureBlocksNoImport(t *testing.T) {
	s, _ := made(t)
	st := stored(t, s)
	wall := clocktest.New(t)
	r := &restoring{settings: s, store: st.Store, sealer: st.Sealer}
	for ahead, blocks := range map[time.Duration]bool{0: true, time.Minute: true, time.Hour: false} {
		wall.Set(ahead)
		wall.Do(func() {
			b := statusrecord.Open(statusrecord.Config{
				Store: st.Store, Sealer: st.Sealer, Domain: s.Storage.Domain(), Replica: "ca-1",
				Logger: slog.New(slog.DiscardHandler),
			})
			b.Own(func(n *statusrecord.Record) { n.LogID = st.Document.Logs[0].ID })
			if err := b.Write(t.Context()); err != nil {
				t.Fatal(err)
			}
		})
		if err := r.readStatusRecords(t.Context()); (err != nil) != blocks {
			t.Errorf("with a record from %s ahead: %v", ahead, err)
		}
	}
}
