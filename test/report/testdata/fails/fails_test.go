package fails

import (
	"strings"
	"testing"
)

func TestPasses(t *testing.T) { t.Log("log of a passing test") }

func TestScript(t *testing.T) {
	t.Log("> grep x file\nFAIL: a.txtar:1: no match")
	t.FailNow()
}

func TestFails(t *testing.T) {
	t.Run("sub", func(t *testing.T) {
		t.Cleanup(func() { t.Log("log of a process") })
		t.Errorf("first line\n%slast line", strings.Repeat(strings.Repeat("x", 5000)+"\n", 50))
		t.Error("second error")
	})
}
