package machine

import (
	"crypto/ed25519"
	"fmt"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/chancery-project/chancery/ca/document"
	"github.com/chancery-project/chancery/machine/join"
	"github.com/chancery-project/chancery/trust/pki/pkitest"
)

// Anyone can claim to be a dropped machine, so the report is bounded in size and time.
func TestUnknownMachinesAreReportedWithinBounds(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		f := newFixture(t)
		_, key, _ := ed25519.GenerateKey(nil)
		call := func(name string, version uint64) {
			token := pkitest.Must(join.SignToken(key, join.Claims{Name: name, UID: "1", Version: version}, time.Now()))
			if _, err := f.Authenticator.Authenticate(t.Context(), token); err == nil {
				t.Fatalf("%s is accepted", name)
			}
		}
		expect := func(when, want string) {
			t.Helper()
			if _, got, _ := strings.Cut(f.Dropped.Describe(), "them: "); got != want {
				t.Fatalf("%s: %q, want %q", when, got, want)
			}
		}
		const exported = 1 << 32
		call("vm", exported+1)
		expect("without a restore", "")

		f.elsewhere(t, func(d *document.Document) { d.Imported = &document.Import{Time: time.Now(), Version: exported} })
		call("vm", exported+1)
		call("purged-before", exported)
		call("purged-after", 1)
		call("\x1b[2J", exported+1)
		expect("after a restore", "vm")

		names := ""
		for i := range 3 * maxUnknown {
			if call(fmt.Sprintf("a%02d", i), exported+1); i < maxUnknown-1 {
				names += fmt.Sprintf("a%02d, ", i)
			}
		}
		expect("in a flood", names+"vm and more")
		time.Sleep(keepUnknown + time.Second)
		expect("when they stop calling", "")
		time.Sleep(reportUnknownBy)
		call("vm", exported+1)
		expect("long after the restore", "")
	})
}
