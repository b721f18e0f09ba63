package controller

import (
	"strings"
	"testing"
	"time"

	"github.com/chancery-project/chancery/ca/document"
)

// The leader's files were replaced while it was stopped, so only b has the old key. If b acknowledged the rotation
// before it stored that key, the leader would take the key for lost, and skip the gates.
func TestAReplicaKeepsTheOldKeyBeforeItAcknowledges(t *testing.T) {
	bubble(t, func(t *testing.T) {
		p := newPluggedReplicas(t, "a b")
		writeFiles(t, p.dirs["a"], p.new, p.new.Root)
		p.restart("a")
		a := p.makeLeader("a")
		b := p.all["b"]
		a.m.reconcile(t.Context(), time.Now())
		if got := p.phase(); got != document.PhaseDistribute {
			t.Fatalf("phase %q", got)
		}
		p.change("b", p.new, p.new.Root)
		b.k.Refresh(t.Context())
		if err := b.k.HoldsPrepared(t.Context()); err == nil || !strings.Contains(err.Error(), "not yet stored the key") {
			t.Errorf("before the key is stored: %v", err)
		}
		b.k.Reconcile(t.Context())
		if err := b.k.HoldsPrepared(t.Context()); err != nil || !p.state().Succession().Predecessor().HasKey() {
			t.Errorf("after the key is stored: %v", err)
		}
	})
}
