package release

import (
	"context"
	"errors"
	"fmt"
	"os"
	"os/exec"
	"strconv"
	"strings"
	"testing"
	"time"

	"github.com/chancery-project/chancery/internal/lib/needs"
	"github.com/chancery-project/chancery/test/process"
)

// timeout bounds each wait. It is generous, because it only matters when a test fails.
const timeout = 3 * time.Minute

// machine is a fresh Debian under real systemd, in namespaces of its own and with only a loopback interface.
type machine struct {
	*testing.T
	debian, dist string
	disk         string           // in a tmpfs that only the mount namespace of diskHolder has
	diskHolder   *process.Process // keeps that namespace across a reboot
	console      *process.Process
	pid, cgroup  string // of systemd
}

// boot starts a machine that has the release at /dist.
func boot(t *testing.T, d dist) *machine {
	m := &machine{T: t, debian: process.Tool(t, "debian"), dist: d.dir, disk: t.TempDir()}
	needs.Privileged(t)
	m.diskHolder = process.Start(t, process.Config{Name: "disk", Path: "unshare", Args: []string{
		"--mount", "sh", "-c", `mount -t tmpfs none "$0" && echo mounted && exec sleep infinity`, m.disk,
	}})
	m.diskHolder.WaitLog(t, timeout, "mounted")
	mount := run(t, "findmnt", "-nf", "-t", "cgroup2", "-o", "TARGET")
	var err error
	m.cgroup, err = os.MkdirTemp(mount, "chancery-machine-")
	check(t, err)
	t.Cleanup(func() {
		if t.Failed() && m.pid != "" {
			journal, _ := m.try("journalctl --no-pager -n 30")
			process.LogSummary(t, journal)
		}
		m.powerOff()
		check(t, os.Remove(m.cgroup))
	})
	m.powerOn()
	return m
}

func (m *machine) powerOn() {
	m.Helper()
	const enter = `echo $$ >"$0/cgroup.procs" &&
		exec nsenter -t "$1" -m unshare --net --mount --pid --uts --ipc --cgroup --kill-child bash "${@:2}"`
	var err error
	m.console, err = process.Launch(process.Config{
		Name: "machine", Path: "bash", Log: m.disk + "/console.log",
		Args: []string{"-c", enter, m.cgroup, strconv.Itoa(m.diskHolder.PID()),
			process.Root(m) + "/test/release/testdata/boot.sh", m.debian, m.disk, m.dist},
	})
	check(m.T, err)
	m.console.WaitLog(m, timeout, "starting systemd")
	m.pid = run(m.T, "pgrep", "-P", strconv.Itoa(m.console.PID()))
	m.await("systemctl is-active multi-user.target >/dev/null && echo booted", "booted")
}

// powerOff kills all processes at once.
func (m *machine) powerOff() {
	if m.console == nil {
		return
	}
	m.console.Kill()
	check(m.T, os.Remove(m.console.LogFile))
	m.console = nil
	m.pid = ""
	process.Eventually(m, timeout, "the machine's processes and cgroups are gone", func() error {
		if events, err := os.ReadFile(m.cgroup + "/cgroup.events"); !strings.Contains(string(events), "populated 0") {
			return errors.Join(errors.New(string(events)), err)
		}
		return exec.Command("find", m.cgroup, "-mindepth", "1", "-depth", "-type", "d", "-delete").Run()
	})
}

// try runs a script as root.
func (m *machine) try(script string) (string, error) {
	ctx, cancel := context.WithTimeout(context.Background(), timeout)
	defer cancel()
	// The agent cannot tell the unit of a process outside its cgroup namespace.
	const enter = `echo $$ >"$0/init.scope/cgroup.procs" &&
		exec nsenter -t "$1" -n -m -p -u -i -C bash -euo pipefail -c "$2"`
	cmd := exec.CommandContext(ctx, "sh", "-c", enter, m.cgroup, m.pid, script)
	cmd.Env = []string{"HOME=/root", "PATH=/usr/local/bin:/usr/sbin:/usr/bin:/sbin:/bin"}
	cmd.WaitDelay = time.Second
	out, err := cmd.CombinedOutput()
	if err != nil {
		err = fmt.Errorf("%s: %w\n%s", script, err, out)
	}
	return strings.TrimSpace(string(out)), err
}

func (m *machine) sh(script string) string {
	m.Helper()
	out, err := m.try(script)
	check(m.T, err)
	return out
}

// expect runs a script that must succeed and print the text.
func (m *machine) expect(script, text string) {
	m.Helper()
	if out := m.sh(script); !strings.Contains(out, text) {
		m.Fatalf("%s: want %q, got:\n%s", script, text, out)
	}
}

// await repeats a script until it succeeds and prints the text.
func (m *machine) await(script, text string) {
	m.Helper()
	m.console.WaitFor(m, timeout, fmt.Sprintf("%s prints %q", script, text), func() error {
		out, err := m.try(script)
		if err == nil && !strings.Contains(out, text) {
			err = errors.New(out)
		}
		return err
	})
}
