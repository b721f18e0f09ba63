package testenv

import (
	"fmt"
	"runtime"
	"sync"
	"testing"
)

// recorder notes how a test would end.
type recorder struct {
	testing.TB
	ended string
}

func (r *recorder) Skipf(format string, args ...any) {
	r.ended = "skip: " + fmt.Sprintf(format, args...)
	runtime.Goexit()
}

func (r *recorder) Fatalf(format string, args ...any) {
	r.ended = "fail: " + fmt.Sprintf(format, args...)
	runtime.Goexit()
}

func TestOnlyAStageMakesAMissingProgramAnError(t *testing.T) {
	t.Setenv("CI", "true")
	t.Setenv("PATH", t.TempDir())
	for required, want := range map[string]string{"": "skip", "false": "skip", "true": "fail"} {
		t.Setenv(RequireTools, required)
		r := &recorder{TB: t}
		var test sync.WaitGroup
		test.Go(func() { Program(r, "openssl") })
		test.Wait()
		if want += ": needs the program openssl, which is not on PATH"; r.ended != want {
			t.Errorf("with %s=%s: got %q, want %q", RequireTools, required, r.ended, want)
		}
	}
}

func TestMissingCapabilitiesAreNamed(t *testing.T) {
	const host, container, none = "000001ffffffffff", "00000000a80425fb", "0000000000000000"
	for _, c := range []struct {
		effective string
		wanted    []capability
		want      string
	}{
		{host, overMachine, "<nil>"},
		{container, overUsers, "<nil>"},
		{container, overMachine, "needs CAP_NET_ADMIN, CAP_SYS_PTRACE, CAP_SYS_ADMIN"},
		{none, overUsers, "needs CAP_CHOWN, CAP_DAC_OVERRIDE, CAP_FOWNER, CAP_KILL, CAP_SETGID, CAP_SETUID"},
	} {
		status := "CapPrm:\t" + host + "\nCapEff:\t" + c.effective + "\nCapBnd:\t" + host + "\n"
		if got := fmt.Sprint(checkCapabilities(status, c.wanted)); got != c.want {
			t.Errorf("%s: got %q, want %q", c.effective, got, c.want)
		}
	}
}
