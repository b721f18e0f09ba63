package applications

import (
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"syscall"
	"testing"
	"time"

	"github.com/chancery-project/chancery/test/installation"
	"github.com/chancery-project/chancery/test/process"
)

// failed is the result of a command that exits with an error or does not finish.
const failed = "failed"

// run is one run of a scenario, with or without proxies.
type run struct {
	*testing.T
	*cluster
	dir     string // the working directory of all its programs
	lastErr error  // of the last command
	since   time.Time
}

func newRun(t *testing.T, c *cluster) *run {
	r := &run{T: t, cluster: c, dir: installation.TempDir(t, "applications"), since: time.Now()}
	check(t, os.Chmod(r.dir, 0o777)) // some programs drop root
	return r
}

// file writes a file into the working directory. In the text, $DIR stands for that directory.
func (r *run) file(name, text string) {
	check(r, os.WriteFile(filepath.Join(r.dir, name), []byte(strings.ReplaceAll(text, "$DIR", r.dir)), 0o644))
}

// setPolicy replaces the mesh's policies. They apply a moment later, and only with proxies.
func (r *run) setPolicy(objects string) { r.WriteAtomically(r, "policies.yaml", objects) }

// command returns a shell script as a container would run it: in the pod's network, with the cluster's resolver, and in
// a PID namespace that ends with it. The tools are on its PATH.
func (r *run) command(p *pod, script string) process.Command {
	wrapper := process.Tool(r, "applications")
	packages := wrapper + "-packages"
	c := p.command(r, slices.Concat(process.WithResolver(r.Path("resolv.conf")), []string{
		"unshare", "--pid", "--kill-child", "--mount-proc", wrapper, "bash", "-eo", "pipefail", "-c", script,
	})...)
	c.Dir = r.dir
	c.Env = []string{
		"PATH=" + filepath.Dir(wrapper) + ":" + packages + "/bin:/usr/sbin:/usr/bin:/sbin:/bin",
		"PYTHONPATH=" + packages + "/usr/lib/python3/dist-packages", "PYTHONUNBUFFERED=1",
		"HOME=" + r.dir, "LANG=C.UTF-8", "TESTDATA=" + filepath.Join(process.Root(r), "test/applications/testdata"),
	}
	return c
}

// start runs a script until the scenario ends.
func (r *run) start(p *pod, name, script string) *process.Process {
	return r.command(p, script).Start(name + "-in-" + p.name)
}

// serve starts a server, and waits until it listens on its ports.
func (r *run) serve(p *pod, name, script string, ports ...int) *process.Process {
	r.Helper()
	server := r.start(p, name, script)
	for _, port := range ports {
		server.WaitFor(r, 2*process.Timeout, fmt.Sprint("listens on port ", port), func() error {
			if p.command(r, "ss", "-Hltn", fmt.Sprint("sport = ", port)).MustOutput() == "" {
				return errors.New("no listener")
			}
			return nil
		})
	}
	return server
}

// terminate sends SIGTERM to the processes of a script, and waits until it has exited.
func (r *run) terminate(program *process.Process) {
	check(r, syscall.Kill(-program.PID(), syscall.SIGTERM))
	program.Stop(r, process.Timeout)
}

// must runs a script that prepares a step.
func (r *run) must(p *pod, script string) {
	r.Helper()
	r.command(p, script).Must()
}

// sh returns the output of a script, or failed.
func (r *run) sh(p *pod, script string) string {
	out, err := r.command(p, script).Output()
	r.lastErr = err
	if err != nil {
		return failed
	}
	return strings.TrimSpace(strings.ReplaceAll(out, "\r", ""))
}

// shOr is sh for a script that may fail with a certain message, which it then returns.
func (r *run) shOr(message string, p *pod, script string) string {
	out := r.sh(p, script)
	if out == failed && strings.Contains(r.lastErr.Error(), message) {
		return message
	}
	return out
}

// expect checks a result that must be the same with and without proxies. It logs the time since the previous result.
func (r *run) expect(what, got, want string) {
	r.Helper()
	if got != want {
		r.Errorf("%s: got %q, want %q; the last command's error: %v", what, got, want, r.lastErr)
	} else {
		r.Logf("%5.1f s  %s: %.60q", time.Since(r.since).Seconds(), what, got)
	}
	r.since = time.Now()
}

// await is expect for a result that takes time.
func (r *run) await(what string, observe func() string, want string) {
	r.Helper()
	got := observe()
	for deadline := time.Now().Add(process.Timeout); got != want && time.Now().Before(deadline); got = observe() {
		time.Sleep(250 * time.Millisecond)
	}
	r.expect(what, got, want)
}

// output returns a function for await that runs a script.
func (r *run) output(p *pod, script string) func() string {
	return func() string { return r.sh(p, script) }
}

// differs checks a result that proxies change, as a row of the manual says. The row's remedy must follow.
func (r *run) differs(documented row, what, got, direct, proxied string) {
	r.Helper()
	want := direct
	if r.proxies {
		want = proxied
	}
	r.expect(fmt.Sprintf("%s [%s]", what, documented), got, want)
}
