package preflight

import (
	"fmt"
	"io"
	"os"
	"strings"
	"testing"

	"golang.org/x/sys/unix"

	"github.com/chancery-project/chancery/deploy/preflight"
	"github.com/chancery-project/chancery/trust/pki/pkitest"
)

func TestOnlyTheStatusOfACheckHasColor(t *testing.T) {
	t.Setenv("TERM", "xterm")
	t.Setenv("NO_COLOR", "")
	master := pkitest.Must(os.OpenFile("/dev/ptmx", os.O_RDWR|unix.O_NOCTTY, 0))
	defer master.Close()
	if err := unix.IoctlSetPointerInt(int(master.Fd()), unix.TIOCSPTLCK, 0); err != nil {
		t.Fatal(err)
	}
	name := fmt.Sprintf("/dev/pts/%d", pkitest.Must(unix.IoctlGetInt(int(master.Fd()), unix.TIOCGPTN)))
	slave := pkitest.Must(os.OpenFile(name, os.O_RDWR|unix.O_NOCTTY, 0))
	_ = show(slave, "text", "host", []preflight.Result{
		{Status: preflight.Failed, Check: "storage", Message: "class passed"},
		{Status: preflight.Skipped, Check: "webhook", Message: "failed"},
	})
	slave.Close()
	got, _ := io.ReadAll(master) // ends with EIO
	const want = "\x1b[31mfailed  \x1b[0m storage         class passed\r\nskipped  webhook         failed\r\n"
	if !strings.HasSuffix(string(got), want) {
		t.Errorf("got %q, want %q", got, want)
	}
}
