package consumers

import (
	"os"
	"os/exec"
	"strconv"
	"strings"
	"testing"
	"time"
)

func TestOnlyEvidenceReleases(t *testing.T) {
	child := exec.Command("true")
	if err := child.Run(); err != nil {
		t.Fatal(err)
	}
	stat, _ := os.ReadFile("/proc/self/stat")
	start, _ := strconv.ParseUint(strings.Fields(string(stat))[21], 10, 64)
	self, exited := int32(os.Getpid()), int32(child.Process.Pid)
	for name, c := range map[string]struct {
		process  Process
		inMemory bool
		want     int
	}{
		"exited":                    {Process{0, exited, 1}, true, 0},
		"PID reused":                {Process{0, self, start - 1}, true, 0},
		"may have exported its key": {Process{0, exited, 1}, false, 1},
		"only disconnected":         {Process{0, self, start}, true, 1},
		"not visible":               {Process{0, 0, 1 << 63}, true, 1},
	} {
		table, _ := open(t, t.TempDir())
		s := table.Join(c.process, "sds")
		if s.SetPod("a/b", "uid"); c.inMemory {
			s.KeysInMemory()
		}
		hand(t, s, svid("default", "v1", time.Hour))
		table.ReleasePod("uid") // no effect while connected
		s.Leave()
		<-table.look(table.now(), 0).done
		table, _ = table.again(t)
		if n := table.State(1).Consumers; n != c.want || len(table.DisconnectedPods()) != c.want {
			t.Errorf("%s: %d consumers, want %d", name, n, c.want)
		}
		if table.ReleasePod("uid"); table.State(1).Consumers != 0 {
			t.Errorf("%s: still counted after its pod terminated", name)
		}
	}
}
