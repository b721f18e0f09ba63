package health

import (
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/chancery-project/chancery/ca/document"
)

// TestRotations checks the findings about stalled rotations.
func TestRotations(t *testing.T) {
	for _, c := range []struct {
		name   string
		change func(s *State, r *Rotation)
		want   []string
	}{
		{"none", func(s *State, _ *Rotation) { s.Rotation = nil }, nil},
		{"on its way", func(*State, *Rotation) {}, nil},
		{"within twice the estimate", func(s *State, r *Rotation) { r.Since = s.Time.Add(-2 * time.Hour) }, nil},
		{"beyond it", func(s *State, r *Rotation) { r.Since = s.Time.Add(-2*time.Hour - time.Second) }, []string{"warning rotation.waiting"}},
		{"a short estimate", func(s *State, r *Rotation) { *r.PhaseEstimate, r.Since = 1, s.Time.Add(-9*time.Minute) }, nil},
		{"no estimate", func(s *State, r *Rotation) {
			r.PhaseEstimate = nil
			r.Since = s.Time.Add(-23 * time.Hour)
		}, nil},
		{"a migration in issue, as long as an admin wants", func(s *State, r *Rotation) {
			r.PhaseEstimate = nil
			r.Since = s.Time.Add(-999 * time.Hour)
			r.Phase = "issue"
			r.FromDomain = "old"
			r.ToDomain = "new"
		}, nil},
		{"no estimate, for more than a day", func(s *State, r *Rotation) {
			r.PhaseEstimate = nil
			r.Since = s.Time.Add(-25 * time.Hour)
		}, []string{"warning rotation.waiting"}},
		{"paused over night", func(s *State, r *Rotation) {
			r.Since = s.Time.Add(-23 * time.Hour)
			r.Paused = new(s.Time.Add(-23 * time.Hour))
		}, nil},
		{"paused for long", func(s *State, r *Rotation) {
			r.Since = s.Time.Add(-25 * time.Hour)
			r.Paused = new(s.Time.Add(-25 * time.Hour))
		}, []string{"warning rotation.paused"}},
		{"paused after a compromise", func(s *State, r *Rotation) {
			r.Reason = string(document.ReasonCompromised)
			r.Paused = new(s.Time.Add(-61 * time.Minute))
		}, []string{"warning rotation.paused"}},
		{"failing briefly", func(_ *State, r *Rotation) { r.Failure = "no key" }, nil},
		{"failing", func(s *State, r *Rotation) {
			r.Failure = "no key"
			r.Since = s.Time.Add(-3 * time.Minute)
		}, []string{"warning rotation.failing"}},
		{"overridden", func(s *State, r *Rotation) {
			r.Overrides = []Override{{"consumers", "distribute", "they are gone", "unix:eve", s.Time}}
		}, []string{"warning rotation.overridden"}},
	} {
		s := caWith(t, RenewedByServer)
		s.Rotation = &Rotation{
			ID: "a", Kind: "root", Phase: "distribute", Started: s.Time.Add(-time.Hour), Since: s.Time.Add(-time.Minute), PhaseEstimate: new(3600.0),
			Gates: []Gate{{Name: "replicas", Passed: true}, {Name: "consumers", Waiting: []string{"web: rejected it", "and 3 more"}}, {Name: "readers"}},
		}
		c.change(s, s.Rotation)
		if got := judged(t, s); !slices.Equal(got, c.want) {
			t.Errorf("%s: %v, want %v", c.name, got, c.want)
		}
		for _, f := range Judge(s) {
			if f.ID == "rotation.waiting" && !strings.Contains(f.Problem, ", and waits for consumers (web: rejected it; and 3 more), readers") {
				t.Errorf("%s: %s", c.name, f.Problem)
			}
		}
	}
}

// TestRotationOfADocument covers the rotation that doctor reads from the store of a stopped server.
func TestRotationOfADocument(t *testing.T) {
	if RotationOf(nil) != nil || RotationOf(new(document.DomainState)) != nil {
		t.Error("an empty document has a rotation")
	}
	at := time.Now()
	r := RotationOf(&document.DomainState{Rotation: &document.Rotation{
		ID: "a", Kind: document.KindRoot, Reason: document.ReasonRequested, Phase: document.PhaseReissue, Started: at, Since: at, Paused: &at, PausedBy: "unix:eve", Back: true,
		Overrides: []document.Override{{Gate: "readers", Phase: document.PhaseDistribute, Because: "x", Actor: "y", Time: at}},
	}})
	if r.Kind != "root" || r.Phase != "reissue" || r.PausedBy != "unix:eve" || !r.Back || r.Overrides[0].Because != "x" || r.Gates == nil {
		t.Errorf("%+v", r)
	}
}
