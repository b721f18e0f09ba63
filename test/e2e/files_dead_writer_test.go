package e2e

import (
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"testing"
)

// The writer that dies ends last, so any finding about the others would come no later than its own.
func TestOnlyADeadWriterIsAFinding(t *testing.T) {
	t.Parallel()
	a := joinMachineAgent(t, startMachineServer(t, serverYAML{}), "vm")
	a.register(t, "/web", fmt.Sprint("uid:", os.Getuid()))
	args := func(command, dir string) []string {
		return []string{"svid", command, "--socket", a.socket, "--id", "/web", "--write", filepath.Join(a.dir, dir)}
	}
	watch := func(dir string) (writer, program *Process) {
		program = StartProcess(t, ProcessConfig{Name: "program", Path: "sleep", Args: []string{"infinity"}})
		pidFile := filepath.Join(a.dir, dir+".pid")
		writeFile(t, pidFile, fmt.Sprint(program.PID()), 0o600)
		writer = StartChancery(t, dir, a.dir, append(args("watch", dir), "--pid-file", pidFile, "--signal", "WINCH")...)
		writer.WaitFor(t, waitTimeout, "has acknowledged its files", func() error {
			out, _, _ := Run(t, "", "why", "vm", "-o", "json", "-c", a.server.Config)
			if !regexp.MustCompile(fmt.Sprintf(`pid %d: (confirmed|unconfirmed: may not)`, writer.PID())).MatchString(out) {
				return errors.New(out)
			}
			return nil
		})
		return writer, program
	}
	awaitDead := func(want ...string) {
		t.Helper()
		Eventually(t, waitTimeout+shortTTL, fmt.Sprint("the dead writers are ", want), func() error {
			out, _, _ := Run(t, "", "why", "/web", "-o", "json", "-c", a.server.Config)
			var named []string
			for _, m := range regexp.MustCompile(`/(\w+), uid \d+, pid \d+ has no writer`).FindAllStringSubmatch(out, -1) {
				named = append(named, m[1])
			}
			status, _, _ := Run(t, "", "status", "-o", "json", "-c", a.server.Config)
			if !slices.Equal(slices.Compact(named), want) || strings.Contains(status, "program.failing") != (len(want) > 0) {
				return errors.New(out + status)
			}
			return nil
		})
	}

	MustRun(t, args("fetch", "fetched")...)
	stopped, _ := watch("stopped")
	check(t, stopped.Stop(t, waitTimeout))
	replaced, _ := watch("replaced")
	replaced.Kill()
	watch("replaced")
	retired, program := watch("retired")
	program.Kill()
	retired.Kill()
	dead, _ := watch("dead")
	dead.Kill()
	awaitDead("dead")

	check(t, a.Stop(t, waitTimeout))
	a.start(t)
	awaitDead("dead")
	MustRun(t, args("fetch", "dead")...)
	awaitDead()
}
