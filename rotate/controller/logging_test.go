package controller

import (
	"context"
	"errors"
	"os"
	"strings"
	"testing"
	"time"

	"github.com/chancery-project/chancery/ca/document"
	"github.com/chancery-project/chancery/ca/store"
	"github.com/chancery-project/chancery/rotate/phases"
)

// fullStore rejects document writes while full is set. Everything else works, so the server keeps its lease.
type fullStore struct {
	store.Store
	full bool
}

func (f *fullStore) Replace(ctx context.Context, old, next uint64, data []byte) error {
	if f.full {
		return errors.New("no space left on device")
	}
	return f.Store.Replace(ctx, old, next, data)
}

func (s *server) auditCount(t *testing.T, substring string) int {
	t.Helper()
	data, err := os.ReadFile(s.replica.AuditFile)
	if err != nil {
		t.Fatal(err)
	}
	return strings.Count(string(data), substring)
}

// A step that cannot be stored for an hour is audited once, and a start by policy with backoff. Both succeed once the
// store has room.
func TestFullStoreDoesNotFillTheAuditLog(t *testing.T) {
	bubble(t, func(t *testing.T) {
		w := newReplicaSet(t, "a", nil)
		f := &fullStore{Store: w.store}
		w.store = f
		a := w.start("a", f)
		w.begin(t, "a", document.KindRoot)
		w.runUntil("a", document.PhaseDistribute)
		w.acknowledge("a")
		hour := func() {
			f.full = true
			for range 360 {
				if !a.k.IsLeader() {
					w.makeLeader("a")
				}
				a.m.reconcile(t.Context(), time.Now())
				time.Sleep(10 * time.Second)
			}
			f.full = false
		}
		hour()
		w.runUntil("a", document.PhaseActivate)
		if n := a.auditCount(t, "all consumers trust the successor"); n != 1 {
			t.Errorf("the step is in the audit log %d times", n)
		}
		w.runUntil("a", "")
		time.Sleep(51 * time.Hour)
		w.makeLeader("a")
		before := a.auditCount(t, "rotate start")
		hour()
		w.runUntil("a", document.PhaseDistribute)
		if n := a.auditCount(t, "rotate start") - before; n < 2 || n > 70 {
			t.Errorf("the start by policy is in the audit log %d times", n)
		}
	})
}

// A gate that flaps every second is logged once an hour.
func TestGatesThatFlapDoNotFillTheLog(t *testing.T) {
	bubble(t, func(t *testing.T) {
		w := newReplicaSet(t, "a", nil)
		a := w.all["a"]
		w.begin(t, "a", document.KindRoot)
		w.runUntil("a", document.PhaseDistribute)
		a.m.reconcile(t.Context(), time.Now())
		for i := range 7200 {
			a.m.progress.logPassedGates([]phases.Gate{{Name: phases.GateConsumers, Passed: i%2 == 0}}, a.k.Document().Rotating(td), time.Now())
			time.Sleep(time.Second)
		}
		if n := strings.Count(a.log.String(), "gate=consumers"); n != 2 {
			t.Errorf("the log has it %d times", n)
		}
	})
}
