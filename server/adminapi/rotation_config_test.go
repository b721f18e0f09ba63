package adminapi

import (
	"strings"
	"testing"
	"time"
)

func TestParse(t *testing.T) {
	for _, tc := range []struct {
		in    RotationConfig
		want  RotationTimes
		error string
	}{
		{in: RotationConfig{}},
		{in: RotationConfig{RootMaxAge: "4h", Readers: "0s"}, want: RotationTimes{RootMaxAge: 4 * time.Hour}},
		{in: RotationConfig{RootMaxAge: "500h", Readers: "168h"}, error: "rotation.rootMaxAge: 500h is below 676h;"},
		{in: RotationConfig{RootMaxAge: "", Readers: "168h"}, want: RotationTimes{Readers: 168 * time.Hour}},
		{in: RotationConfig{RootMaxAge: "3h", Readers: ""}, error: "rotation.rootMaxAge: 3h is below 4h;"},
		{in: RotationConfig{RootMaxAge: "43800h", Readers: ""}, want: RotationTimes{RootMaxAge: 43800 * time.Hour}},
		{in: RotationConfig{RootMaxAge: "43801h", Readers: ""}, error: "rotation.rootMaxAge: 43801h is above 1825d;"},
		{in: RotationConfig{RootMaxAge: "", Readers: "169h"}, error: "rotation.readers: 169h is above 7d;"},
		{in: RotationConfig{RootMaxAge: "5years", Readers: ""}, error: `rotation.rootMaxAge: "5years" is not a duration`},
		{in: RotationConfig{RootMaxAge: "", Readers: "-1s"}, error: "rotation.readers: -1s is negative"},
		{in: RotationConfig{UndoFor: "0s"}},
		{in: RotationConfig{UndoFor: "169h"}, error: "rotation.undoFor: 169h is above 7d;"},
	} {
		if tc.in.UndoFor == "" {
			tc.want.UndoFor = 24 * time.Hour
		}
		got, err := ParseRotation(tc.in, time.Hour, 87600*time.Hour)
		if (err == nil) != (tc.error == "") || (err != nil && !strings.Contains(err.Error(), tc.error)) || (err == nil && got != tc.want) {
			t.Errorf("%+v: got %+v and %v, want %+v and %q", tc.in, got, err, tc.want, tc.error)
		}
	}
}

// TestD3ReadersAtLeast checks that AtLeast raises rotation.readers to the minimum that a bundle endpoint needs, and
// leaves longer or invalid values unchanged.
func TestD3ReadersAtLeast(t *testing.T) {
	for readers, want := range map[string]string{"": "25m0s", "0s": "25m0s", "24m": "25m0s", "26m": "26m", "x": "x", "-1s": "-1s"} {
		if got := (RotationConfig{Readers: readers}).AtLeast(25 * time.Minute).Readers; got != want {
			t.Errorf("%q: %s, want %s", readers, got, want)
		}
	}
	if got := (RotationConfig{}).AtLeast(0).Readers; got != "" {
		t.Errorf("without an endpoint: %q", got)
	}
}
