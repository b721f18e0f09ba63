package rotate

import (
	"fmt"
	"strings"
	"testing"
	"time"
)

// An issuer's theft also replaces the root, whose own key may be safe.
func TestACompromiseDoesNotCallTheRootStolen(t *testing.T) {
	now := time.Now()
	for _, x := range []rotationJSON{{}, {Phase: "retire"}, {Paused: &now}, {TrustedUntil: &now}} {
		x.Reason = "compromised"
		s := &statusJSON{Time: now, Rotation: &x}
		got := strings.ToLower(fmt.Sprint(exposure(s), waitWithoutDeadline(s)))
		if strings.Contains(got, "stolen root") || !strings.Contains(got, "stolen key") {
			t.Error(got)
		}
	}
}
