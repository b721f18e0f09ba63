package process

import (
	"errors"
	"os/exec"
	"testing"
)

func TestCommandKeepsItsOutputsApartAndItsArgumentsOutOfErrors(t *testing.T) {
	SkipShort(t)
	c := NewCommand(t, "/bin/sh", "-c", "cat; printf fault >&2; exit 3")
	out, err := c.WithInput("text ").Output()
	if exit, ok := errors.AsType[*exec.ExitError](err); !ok || exit.ExitCode() != 3 {
		t.Fatalf("got %v, want the exit code 3", err)
	}
	if out != "text " || err.Error() != "sh: exit status 3: fault" {
		t.Errorf("Output: %q, %v", out, err)
	}
	if out, err = c.WithInput("text ").CombinedOutput(); out != "text fault" || err == nil {
		t.Errorf("CombinedOutput: %q, %v", out, err)
	}
}
