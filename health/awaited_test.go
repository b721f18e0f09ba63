package health

import "testing"

func TestNothingWaitsForWait(t *testing.T) {
	r := Rotation{Gates: []Gate{{Name: "readers"}, {Name: "wait"}, {Name: "replicas", Passed: true}}}
	got := r.waitsFor()
	want := ", and waits for readers, old certificates to expire"
	if got != want {
		t.Errorf("got %q, want %q", got, want)
	}
}
