package csi

import (
	"bufio"
	"cmp"
	"crypto/sha256"
	"fmt"
	"log/slog"
	"os"
	"os/exec"
	"os/signal"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"syscall"
	"testing"
	"time"

	"golang.org/x/sys/unix"

	"github.com/chancery-project/chancery/agent"
	"github.com/chancery-project/chancery/api/delivery"
	"github.com/chancery-project/chancery/internal/testenv"
	"github.com/chancery-project/chancery/sds/svidfiles"
	"github.com/chancery-project/chancery/test/wait"
	"github.com/chancery-project/chancery/trust/pki/pkitest"
)

// Shell scripts that stand for programs. Each prints a line once it is prepared. catches prints the name of each signal
// that it gets, and shells run the traps of pending signals in the order of their numbers.
const (
	catches = `for s in HUP USR1 WINCH; do trap "echo $s" $s; done; echo; while :; do sleep 1000 & wait $!; done`
	sleeps  = `echo; exec sleep 1000`
)

// node has real processes in real cgroups, below a kubelet's cgroup root of its own.
type node struct {
	*testing.T
	root       string
	containers *Containers
}

func newNode(t *testing.T) *node {
	testenv.NeedPrivileges(t)
	signal.Notify(make(chan os.Signal, 1), syscall.SIGHUP) // under nohup, the scripts could not trap it otherwise
	name := fmt.Sprintf("/csitest-%d-%s", os.Getpid(), filepath.Base(t.Name()))
	mounts := []string{"/sys/fs/cgroup", "/sys/fs/cgroup/unified", "/sys/fs/cgroup/pids"}
	if strings.HasSuffix(name, "v1") {
		slices.Reverse(mounts)
	}
	for _, mount := range mounts {
		if _, err := os.Stat(mount + "/cgroup.procs"); err == nil && os.Mkdir(mount+name, 0o755) == nil {
			n := &node{t, mount + name, &Containers{Of: agent.NewAttestor(name).Container}}
			t.Cleanup(func() { n.remove(n.root) })
			return n
		}
	}
	t.Skip("needs a writable cgroup hierarchy")
	return nil
}

// remove kills the processes of a cgroup and of those below it, and removes them.
func (n *node) remove(cgroup string) {
	for _, e := range pkitest.Must(os.ReadDir(cgroup)) {
		if e.IsDir() {
			n.remove(cgroup + "/" + e.Name())
		}
	}
	wait.Until(n, "the cgroup is empty", func() bool {
		for field := range strings.FieldsSeq(string(pkitest.Must(os.ReadFile(cgroup + "/cgroup.procs")))) {
			var pid int
			if fmt.Sscan(field, &pid); pid > 0 {
				_ = syscall.Kill(pid, syscall.SIGKILL) // it may have exited
			}
		}
		return os.Remove(cgroup) == nil
	})
}

func uidOf(pod int) string { return fmt.Sprintf("%08x-0000-0000-0000-000000000000", pod) }

func idOf(name string) string { return fmt.Sprintf("%x", sha256.Sum256([]byte(name))) }

type script struct {
	*testing.T
	cmd   *exec.Cmd
	lines *bufio.Reader
}

// start runs a script in a cgroup of a pod, and waits until it is prepared.
func (n *node) start(pod int, cgroup, text string) *script {
	dir := n.root + "/kubepods/pod" + uidOf(pod) + "/" + cgroup
	pkitest.Must(0, os.MkdirAll(dir, 0o755))
	cmd := exec.Command("sh", "-c", `echo $$ >"$0/cgroup.procs" || exit; `+text, dir)
	p := &script{n.T, cmd, bufio.NewReader(pkitest.Must(cmd.StdoutPipe()))}
	pkitest.Must(0, cmd.Start())
	n.Cleanup(p.kill)
	pkitest.Must(p.lines.ReadString('\n'))
	return p
}

func (p *script) kill() {
	_ = p.cmd.Process.Kill() // it may have been killed before
	_ = p.cmd.Wait()
}

// got checks the signals that a process has received since the last call. It marks their end with a later signal.
func (p *script) got(want string) {
	p.Helper()
	pkitest.Must(0, p.cmd.Process.Signal(syscall.SIGWINCH))
	got := ""
	for !strings.HasSuffix(got, "WINCH\n") {
		got += pkitest.Must(p.lines.ReadString('\n'))
	}
	if got = strings.TrimSpace(strings.TrimSuffix(got, "WINCH\n")); got != want {
		p.Errorf("the process got %q, want %q", got, want)
	}
}

// volume is a pod's volume tls with its writer.
type volume struct {
	*testing.T
	*Program
	writer *svidfiles.Writer
	signal *delivery.Signal
}

func (n *node) volume(pod int, container string) *volume {
	v := &volume{T: n.T, signal: &delivery.Signal{
		Name: "HUP", Container: "app", ContainerId: "cri-o://" + idOf(container), Volumes: []string{"tls"}, Ready: true,
	}}
	v.Program = NewProgram(Volume{
		Dir: n.TempDir() + "/tls/mount", PodUID: uidOf(pod), Containers: n.containers,
		Logger: slog.New(slog.DiscardHandler),
	})
	v.patience = time.Hour
	v.openWriter()
	n.Cleanup(func() { v.writer.Close() })
	return v
}

func (v *volume) openWriter() {
	v.writer = pkitest.Must(svidfiles.Open(svidfiles.Config{
		Dir: v.volume.Dir, Formats: []string{svidfiles.FormatPEM}, Access: svidfiles.VolumeAccess(0), Warn: func(error) {},
	}))
}

// backdate makes the files older than any process of the test.
func (v *volume) backdate() *volume {
	v.writer.Close()
	past := unix.NsecToTimeval(time.Now().Add(-time.Hour).UnixNano())
	pkitest.Must(0, unix.Lutimes(v.volume.Dir+"/..data", []unix.Timeval{past, past}))
	v.openWriter()
	return v
}

// update writes new files.
func (v *volume) update() *volume {
	ca := pkitest.New(v, "root", nil)
	c := svidfiles.Content{Key: ca.Key, NoCRLs: true}
	c.Chain = append(c.Chain, ca.Cert)
	c.Roots = c.Chain
	pkitest.Must(0, v.writer.Write(c))
	return v
}

// reload checks the result of a reload: "" for a success, "stopped", or the start of a reason after "unconfirmed: " or
// "fault: ".
func (v *volume) reload(want string) {
	v.Helper()
	v.Configure(v.writer, v.signal)
	got := ""
	if d, deferred := v.writer.Reload(v.Context()).(*svidfiles.Deferred); deferred && d.Why == "" {
		got = "stopped"
	} else if deferred {
		got = map[bool]string{false: "unconfirmed: ", true: "fault: "}[d.Fault] + strings.TrimPrefix(d.Why, "container app ")
	}
	if !strings.HasPrefix(got, want) || (want == "") != (got == "") || v.Outdated() {
		v.Errorf("got %q, want %q; outdated: %t", got, want, v.Outdated())
	}
}

// outwait makes the patience run out.
func (v *volume) outwait() {
	v.patience = 0
	if !v.Outdated() {
		v.Error("the writer would not report the change")
	}
}

func TestOnlyTheMainProcessOfTheContainerIsSignaled(t *testing.T) {
	for _, hierarchy := range []string{"v1", "v2"} {
		t.Run(hierarchy, func(t *testing.T) {
			n := newNode(t)
			others := []*script{
				n.start(1, "crio-conmon-"+idOf("app"), catches), n.start(1, "crio-"+idOf("sidecar"), catches),
				n.start(2, "crio-"+idOf("app"), catches), n.start(2, "crio-"+idOf("victim"), catches),
			}
			main := n.start(1, "crio-"+idOf("app"), catches)
			probe := n.start(1, "crio-"+idOf("app"), catches)
			v := n.volume(1, "app").update()
			v.reload("")
			main.got("HUP")
			v.reload("")
			main.got("")

			forged := n.volume(1, "victim").update()
			forged.reload("unconfirmed: has no process")
			forged.outwait()
			forged.reload("fault: has no process")

			main.kill()
			v.update().reload("stopped")
			v.outwait()
			v.reload("fault: has no process")
			v.signal.Ready = false // as while a sidecar delays the pod's end
			v.reload("stopped")
			for _, p := range append(others, probe) {
				p.got("")
			}
		})
	}
}

func TestTheSignalWaitsOnlyForTheFirstReadiness(t *testing.T) {
	n := newNode(t)
	main := n.start(1, idOf("app"), catches)
	v := n.volume(1, "app").update()
	v.patience = 0
	v.signal.Ready = false
	v.reload("unconfirmed: gets its signal once the pod is ready")
	main.got("")
	v.signal.Ready = true
	v.reload("")
	main.got("HUP")

	v.signal.Ready = false
	v.Program = NewProgram(v.volume) // the driver restarts
	v.reload("")
	main.got("")
	v.update().reload("")
	main.got("HUP")
}

func TestARestartedContainerHasReadTheFiles(t *testing.T) {
	n := newNode(t)
	v := n.volume(1, "app")
	v.signal.ContainerId = ""
	v.update().backdate().reload("stopped")
	main := n.start(1, idOf("second"), catches)
	v.signal.ContainerId = "containerd://" + idOf("second")
	v.reload("")
	main.got("")

	// The status may follow only after an update.
	main = n.start(1, idOf("third"), catches)
	v.update().reload("")
	v.signal.ContainerId = "containerd://" + idOf("third")
	v.signal.Ready = false
	v.reload("")
	main.got("HUP")
}

func TestAChangeOfTheAnnotationTakesEffect(t *testing.T) {
	n := newNode(t)
	main := n.start(1, idOf("app"), catches)
	v := n.volume(1, "app").update()
	asked := v.signal
	ofAnotherVolume := &delivery.Signal{Name: "HUP", ContainerId: asked.ContainerId, Volumes: []string{"other"}}
	for _, v.signal = range []*delivery.Signal{nil, ofAnotherVolume} {
		if v.reload(""); v.writer.Reloads() {
			t.Errorf("with %v, the volume counts as confirmed", v.signal)
		}
	}
	main.got("")
	v.signal = asked
	v.reload("")
	main.got("HUP")
	v.signal = &delivery.Signal{Name: "USR1", ContainerId: asked.ContainerId, Volumes: asked.Volumes}
	v.reload("")
	main.got("USR1")
	v.signal = nil
	v.update().reload("")
	main.got("")
}

func TestAProgramThatDoesNotHandleTheSignalGetsNone(t *testing.T) {
	n := newNode(t)
	for i, text := range []string{sleeps, `trap "" HUP; ` + sleeps} {
		main := n.start(i, idOf("app"), text)
		v := n.volume(i, "app").update()
		v.reload("unconfirmed: neither catches nor blocks SIGHUP")
		v.outwait()
		v.reload("fault: neither catches nor blocks SIGHUP")
		if main.kill(); main.cmd.ProcessState.String() != "signal: killed" {
			t.Errorf("%s: %v", text, main.cmd.ProcessState)
		}

		// A container that has never been ready may still be starting.
		n.start(i, idOf("next"), text)
		v.signal.ContainerId = "containerd://" + idOf("next")
		v.signal.Ready = false
		v.update().reload("unconfirmed: neither")
	}

	// The finding does not wait for the first update.
	v := n.volume(2, "app").update().backdate()
	n.start(2, idOf("app"), sleeps)
	v.reload("stopped")
	v.outwait()
	v.reload("fault: neither")
}

func TestAProgramThatBlocksTheSignalGetsIt(t *testing.T) {
	n := newNode(t)
	python := testenv.Program(t, "python3")
	const block = "signal.pthread_sigmask(signal.SIG_BLOCK, [%s]); print(); "
	for i, c := range []struct{ code, want string }{
		{fmt.Sprintf(block, "1") + "signal.sigwait([1])", ""},
		{fmt.Sprintf(block, "1") + "[time.sleep(0.02) for _ in iter(lambda: 1 in signal.sigpending(), True)]", ""},
		{fmt.Sprintf(block, "10") + "signal.sigwait([10])", "unconfirmed: neither"},
		{"threading.Thread(target=time.sleep, args=[1000]).start(); " + fmt.Sprintf(block, "1") + "time.sleep(1000)",
			"unconfirmed: neither"},
	} {
		main := n.start(i, idOf("app"), `exec `+python+` -uc "import signal, threading, time; `+c.code+`"`)
		v := n.volume(i, "app").update()
		if v.reload(c.want); c.want == "" && !t.Failed() && main.cmd.Wait() != nil {
			t.Errorf("%s: %v", c.code, main.cmd.ProcessState)
		}
	}
}

// CSI_TEST_PODS=1100 with -v shows the time on a larger node.
func TestTheVolumesOfANodeShareOneScan(t *testing.T) {
	n := newNode(t)
	var pods int
	fmt.Sscan(cmp.Or(os.Getenv("CSI_TEST_PODS"), "10"), &pods)
	var volumes []*volume
	var processes []*script
	for i := range pods {
		processes = append(processes, n.start(i, idOf("app"), catches))
		volumes = append(volumes, n.volume(i, "app"))
	}
	for range 2 {
		for _, v := range volumes {
			v.update()
		}
		var wg sync.WaitGroup
		start := time.Now()
		for _, v := range volumes {
			wg.Go(func() { v.reload("") })
		}
		wg.Wait()
		t.Logf("%d pods were signaled in %v", pods, time.Since(start))
		for _, p := range processes {
			p.got("HUP")
		}
	}
	if n.containers.scans != 1 {
		t.Errorf("/proc was scanned %d times", n.containers.scans)
	}
}
