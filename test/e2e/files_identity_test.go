package e2e

import (
	"encoding/json"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"testing"

	"github.com/chancery-project/chancery/internal/collect"
	"github.com/chancery-project/chancery/test/process"
)

// TestWritersWithoutAnID follows writers of both kinds of SVID from before their first registration.
func TestWritersWithoutAnID(t *testing.T) {
	if !process.Full() {
		t.Skip("runs only with CHANCERY_FULL=1")
	}
	t.Parallel()
	a := joinMachineAgent(t, startMachineServer(t, serverYAML{JWT: map[string]any{}}), "vm")
	watch := func(dir, flags string) *Process {
		return StartChancery(t, dir, a.dir,
			append([]string{"svid", "watch", "--socket", a.socket, "--write", dir}, strings.Fields(flags)...)...)
	}
	writers := []*Process{watch("tls", "--key-mode 640"), watch("jwt", "--key-mode 640 --jwt --audience a")}
	for _, w := range writers {
		w.WaitLog(t, waitTimeout, "create a registration")
	}
	if files, _ := filepath.Glob(a.dir + "/*/*svid*"); len(files) > 0 {
		t.Errorf("the group has the machine's key: %v", files)
	}
	self := fmt.Sprint("uid:", os.Getuid())
	a.register(t, "/web", self)
	for _, w := range writers {
		w.WaitLog(t, waitTimeout, "/web")
	}
	awaitNamed := func(want ...string) {
		t.Helper()
		Eventually(t, waitTimeout, fmt.Sprint("status names the writers ", want), func() error {
			out, _, _ := Run(t, "", "status", "-o", "json", "-c", a.server.Config)
			var status struct {
				Findings []struct{ ID, Problem string }
			}
			if err := json.Unmarshal([]byte(out), &status); err != nil {
				return err
			}
			var named []string
			for _, f := range status.Findings {
				if f.ID == "writer.needs-id" {
					named = regexp.MustCompile(`--write [^;]+`).FindAllString(f.Problem, -1)
				}
			}
			if !slices.Equal(collect.Map(named, filepath.Base), want) {
				return errors.New(out)
			}
			return nil
		})
	}
	awaitNamed()

	a.register(t, "/db", self)
	watch("named", "--id /db").WaitLog(t, waitTimeout, "/db")
	watch("hinted", "--hint db").WaitLog(t, waitTimeout, "/db")
	awaitNamed("jwt", "tls")
	check(t, writers[1].Stop(t, waitTimeout))
	awaitNamed("tls")
	check(t, writers[0].Stop(t, waitTimeout))
	awaitNamed()
	watch("empty", "").WaitLog(t, waitTimeout, "pass --id with one of /web, /db")
}
