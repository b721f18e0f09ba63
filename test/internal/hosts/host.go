package hosts

import (
	"context"
	"errors"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"strconv"
	"strings"
	"time"

	"github.com/chancery-project/chancery/test/process"
)

// Host is a machine on a Network. Its disk outlives a reboot.
type Host struct {
	Name, Address string

	*Network
	disk        string
	console     *process.Process // nil while it is off
	pid, cgroup string           // of systemd
}

// Boot starts a fresh host, and waits until it is up.
func (n *Network) Boot(name, address string) *Host {
	n.t.Helper()
	h := &Host{Name: name, Address: address, Network: n}
	var err error
	h.cgroup, err = os.MkdirTemp(h.outside("findmnt", "-nf", "-t", "cgroup2", "-o", "TARGET"), "chancery-host-")
	h.check(err)
	h.disk = filepath.Join(n.disks, filepath.Base(h.cgroup))
	n.t.Cleanup(func() {
		if n.t.Failed() && h.pid != "" {
			journal, _ := h.Try("journalctl --no-pager -n 40")
			n.t.Logf("end of %s's journal:\n%s", name, journal)
		}
		h.PowerOff()
		h.check(os.Remove(h.cgroup))
	})
	h.PowerOn()
	return h
}

// PowerOn boots a host that is off.
func (h *Host) PowerOn() {
	h.t.Helper()
	const enter = `echo $$ >"$0/cgroup.procs" && exec 3<"/proc/$1/ns/net" &&
		exec nsenter -t "$1" -m unshare --net --mount --pid --uts --ipc --cgroup --kill-child bash "${@:2}"`
	boot := filepath.Join(process.Root(h.t), "test/internal/hosts/testdata/boot.sh")
	args := []string{"-c", enter, h.cgroup, h.Network.pid(), boot, h.image, h.disk, h.Name, h.Address}
	var err error
	h.console, err = process.Launch(process.Config{
		Name: h.Name, Path: "bash", Args: append(args, h.mounts...), Log: h.disk + ".log",
	})
	h.check(err)
	h.console.WaitLog(h.t, process.Timeout, "starting systemd")
	h.pid = h.outside("pgrep", "-P", strconv.Itoa(h.console.PID()))
	h.Await("systemctl is-active multi-user.target >/dev/null && echo booted", "booted")
}

// PowerOff unplugs the host, so that its peers hear nothing, and kills all its processes.
func (h *Host) PowerOff() {
	h.t.Helper()
	if h.console == nil {
		return
	}
	if exited, _ := h.console.Exited(); !exited && h.pid != "" {
		h.outside("nsenter", "-t", h.pid, "-n", "ip", "link", "delete", "eth0")
	}
	h.console.Kill()
	h.check(os.Remove(h.console.LogFile))
	h.console = nil
	h.pid = ""
	process.Eventually(h.t, process.Timeout, "the host's processes and cgroups are gone", func() error {
		if events, err := os.ReadFile(h.cgroup + "/cgroup.events"); !strings.Contains(string(events), "populated 0") {
			return errors.Join(errors.New(string(events)), err)
		}
		return exec.Command("find", h.cgroup, "-mindepth", "1", "-depth", "-type", "d", "-delete").Run()
	})
}

// Try runs a script as root in /root, and returns what a terminal would show.
func (h *Host) Try(script string) (string, error) {
	ctx, cancel := context.WithTimeout(context.Background(), process.Timeout)
	defer cancel()
	// The agent cannot tell the unit of a process outside its cgroup namespace.
	const enter = `echo $$ >"$0/init.scope/cgroup.procs" &&
		exec nsenter -t "$1" -n -m -p -u -i -C bash -euo pipefail -c "cd; $2"`
	cmd := exec.CommandContext(ctx, "sh", "-c", enter, h.cgroup, h.pid, script)
	cmd.Env = []string{"HOME=/root", "PATH=/usr/local/bin:/usr/sbin:/usr/bin:/sbin:/bin"}
	cmd.WaitDelay = time.Second
	out, err := cmd.CombinedOutput()
	if err != nil {
		err = fmt.Errorf("on %s: %s: %w\n%s", h.Name, strings.TrimSpace(script), err, out)
	}
	return strings.TrimSpace(string(out)), err
}

// Run is Try for a script that must succeed.
func (h *Host) Run(script string) string {
	h.t.Helper()
	out, err := h.Try(script)
	h.check(err)
	return out
}

// Expect runs a script that must succeed and print the text.
func (h *Host) Expect(script, text string) {
	h.t.Helper()
	if out := h.Run(script); !strings.Contains(out, text) {
		h.t.Fatalf("on %s: %s: want %q, got:\n%s", h.Name, script, text, out)
	}
}

// Await repeats a script until it succeeds and prints the text.
func (h *Host) Await(script, text string) {
	h.t.Helper()
	h.console.WaitFor(h.t, process.Timeout, fmt.Sprintf("prints %q for %s", text, script), func() error {
		out, err := h.Try(script)
		if err == nil && !strings.Contains(out, text) {
			err = errors.New(out)
		}
		return err
	})
}

// Write creates or overwrites a file on the host.
func (h *Host) Write(path, text string) {
	h.t.Helper()
	h.check(os.WriteFile(h.path(path), []byte(text), 0o644))
}

// Read returns a file of the host.
func (h *Host) Read(path string) string {
	h.t.Helper()
	data, err := os.ReadFile(h.path(path))
	h.check(err)
	return string(data)
}

// CopyTo copies a file or directory to the same place on another host, with its owners and modes.
func (h *Host) CopyTo(other *Host, path string) {
	h.t.Helper()
	h.Run("tar -cPf /run/copy.tar " + path)
	other.Write("/run/copy.tar", h.Read("/run/copy.tar"))
	other.Run("tar -xPf /run/copy.tar")
}

func (h *Host) path(path string) string { return "/proc/" + h.pid + "/root" + path }

// outside runs a program in the test's own namespaces.
func (h *Host) outside(name string, args ...string) string {
	h.t.Helper()
	out, err := exec.Command(name, args...).CombinedOutput()
	if err != nil {
		h.t.Fatalf("%s %q: %v\n%s", name, args, err, out)
	}
	return strings.TrimSpace(string(out))
}

func (h *Host) check(err error) {
	h.t.Helper()
	if err != nil {
		h.t.Fatal(err)
	}
}
