package phases

import (
	"strings"
	"testing"
	"time"

	"github.com/chancery-project/chancery/ca/document"
)

// The wait for readers starts only when all copies of the roots are published, because they could not be read before.
func TestD3ReadersCountFromPublication(t *testing.T) {
	now := time.Date(2026, 11, 30, 12, 0, 0, 0, time.UTC)
	in := &phaseInput{now: now, rotation: &document.Rotation{Phase: document.PhaseDistribute}, evidence: Evidence{Floor: time.Minute, Unpublished: []string{"ConfigMap a/b"}}}
	s := &document.DomainState{Rotation: in.rotation}
	passed := []Gate{{Name: GateReplicas, Passed: true}}
	if newReadersGate(in).recordSpread(s, passed) || !in.rotation.Spread.IsZero() {
		t.Error("the time of readers began before all was published")
	}
	if g := newReadersGate(in).evaluate(); g.Passed || !strings.Contains(strings.Join(g.Waiting, "; "), "ConfigMap a/b") {
		t.Errorf("the gate says %+v", g)
	}
	in.evidence.Unpublished = nil
	if !newReadersGate(in).recordSpread(s, passed) || !in.rotation.Spread.Equal(now) {
		t.Errorf("it began at %s", in.rotation.Spread)
	}
	in.evidence.Unpublished = []string{"a ConfigMap that was edited since"}
	in.now = now.Add(time.Minute + clockSkew)
	if g := newReadersGate(in).evaluate(); !g.Passed {
		t.Errorf("the gate says %+v", g)
	}
}
