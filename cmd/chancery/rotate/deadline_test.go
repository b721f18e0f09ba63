package rotate

import (
	"strings"
	"testing"
	"time"
)

func TestStartSaysHowLongACompromiseWaits(t *testing.T) {
	status := full()
	status.Rotation.Reason = "compromised"
	status.Rotation.TrustedUntil = at(25 * time.Hour)
	printed := func() string {
		var out strings.Builder
		if err := printChanged(&out, "text", "", "started", statusOf(status)); err != nil {
			t.Fatal(err)
		}
		return out.String()
	}
	if got := printed(); !strings.Contains(got, "for up to 1 d 1 h") || !strings.Contains(got, "--deadline") {
		t.Errorf("without a deadline:\n%s", got)
	}
	status.Rotation.Deadline = at(time.Minute)
	if got := printed(); strings.Contains(got, "MAY STAY TRUSTED") {
		t.Errorf("with a deadline:\n%s", got)
	}
}
