package agent

import (
	"net"
	"os"
	"strings"
	"testing"
)

func TestSocketAliases(t *testing.T) {
	t.Chdir(t.TempDir())
	k := must(keepSocket("s/agent.sock", "lock"))
	defer k.Close()
	k.aliases = []string{"api.sock"}
	for range 2 { // as after a restart
		if err := k.link(); err != nil {
			t.Fatal(err)
		}
	}
	if err := os.Rename("s", "mounted"); err != nil {
		t.Fatal(err)
	}
	must(net.Dial("unix", "mounted/api.sock")).Close()

	k.path = "mounted/other.sock"
	if err := k.link(); err == nil || !strings.Contains(err.Error(), "is not a link to other.sock") {
		t.Errorf("another program's file: %v", err)
	}
	for _, name := range []string{"", ".", "..", "a/b", "/a", "agent.sock"} {
		if checkAliases([]string{name}, DefaultSocket) == nil {
			t.Errorf("%q is accepted", name)
		}
	}
}
