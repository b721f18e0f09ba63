package closer

import (
	"crypto/sha256"
	"fmt"
	"strings"
	"testing"
	"time"
)

// Envoy gives another module another VM, which cannot close the connections from before an upgrade or a rollback.
func TestTheCloserNeverChanges(t *testing.T) {
	const want = "7842f682a1f08322c64d66207029fcc2c8d1b14ad305ac8f407f9d3b9d835364"
	if got := fmt.Sprintf("%x", sha256.Sum256(Module())); got != want {
		t.Errorf("the module's hash is %s, want %s", got, want)
	}
}

func TestAMarkFitsIntoAnOrder(t *testing.T) {
	long := strings.Repeat("x", 1000)
	at := time.UnixMilli(1_800_000_000_123)
	for _, m := range []Mark{{Time: at}, {Shown: true, Time: at, Deny: long, Why: long}, {Time: at, Why: long}} {
		var values []string
		for text := m.Text(); text != ""; text = text[1+int(text[0]):] {
			values = append(values, text[1:1+int(text[0])])
		}
		if len(m.Text()) > maxReason || len(values) != len(markKeys) {
			t.Fatalf("%d bytes have the values %q", len(m.Text()), values)
		}
		if got := ParseMark(values[0]); got != (Mark{Shown: m.Shown, Time: at}) {
			t.Errorf("%q is read as %+v", values[0], got)
		}
	}
	if got := ParseMark(""); got != (Mark{}) {
		t.Errorf("no mark is read as %+v", got)
	}
}
