package fails

import (
	"strings"
	"testing"

	"github.com/chancery-project/chancery/test/process"
)

func TestPasses(t *testing.T) {
	t.Log("log of a passing test")
	process.LogSummary(t, "context of a pass")
}

func TestScript(t *testing.T) {
	t.Log("> grep x file\nFAIL: a.txtar:1: no match")
	t.FailNow()
}

func TestFails(t *testing.T) {
	t.Run("sub", func(t *testing.T) {
		t.Cleanup(func() {
			t.Log("log of a process")
			process.LogSummary(t, "logs:\ncause on another node\n"+strings.Repeat("filler\n", 100)+"beyond the limit")
		})
		t.Errorf("first line\n%slast line", strings.Repeat(strings.Repeat("x", 5000)+"\n", 50))
		t.Error("second error")
	})
}
