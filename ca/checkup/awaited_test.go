package checkup

import "testing"

func TestNothingWaitsForWait(t *testing.T) {
	r := Rotation{Gates: []Gate{{Name: "readers"}, {Name: "wait"}, {Name: "replicas", Passed: true}}}
	if got, want := r.waitsFor(), ", and waits for readers, old certificates to expire"; got != want {
		t.Errorf("got %q, want %q", got, want)
	}
}
