package meshagent

import (
	"log/slog"
	"os"
	"path/filepath"
	"testing"

	spec "github.com/container-storage-interface/spec/lib/go/csi"

	"github.com/chancery-project/chancery/internal/testenv"
	"github.com/chancery-project/chancery/kube/volumes"
	"github.com/chancery-project/chancery/mesh/inject/gate"
	"github.com/chancery-project/chancery/trust/pki/pkitest"
)

// publish does as the kubelet does for a pod's volume of a kind, and returns its path.
func publish(t *testing.T, d *driver, pod, kind string) string {
	target := filepath.Join(d.KubeletDir, "pods", pod, "volumes/kubernetes.io~csi", kind, "mount")
	t.Cleanup(func() { pkitest.Must(0, d.unmount(target)) })
	pkitest.Must(d.NodePublishVolume(t.Context(), &spec.NodePublishVolumeRequest{
		TargetPath: target, Readonly: kind == volumes.ProxyProgram, VolumeContext: map[string]string{volumes.Files: kind},
	}))
	return target
}

func newDriver(kubelet string) *driver {
	return &driver{
		Config:   Config{Name: DriverName, KubeletDir: kubelet, Logger: slog.New(slog.DiscardHandler)},
		programs: map[string]bool{},
	}
}

func TestPodsShareTheProgramOfTheirRelease(t *testing.T) {
	testenv.NeedPrivileges(t)
	kubelet := t.TempDir()
	defer func(own string) { ownProgram = own }(ownProgram)
	ownProgram = kubelet + "/release"
	start := func(release string) *driver {
		pkitest.Must(0, os.WriteFile(ownProgram, []byte(release), 0o700))
		return newDriver(kubelet)
	}
	d := start("old")
	expect := func(pod, release string) os.FileInfo {
		t.Helper()
		program := publish(t, d, pod, volumes.ProxyProgram) + "/chancery"
		info := pkitest.Must(os.Stat(program))
		if got := string(pkitest.Must(os.ReadFile(program))); got != release || info.Mode() != 0o555 {
			t.Errorf("pod %s has the release %q, with mode %s", pod, got, info.Mode())
		}
		return info
	}
	remove := func(pod string) {
		pkitest.Must(0, d.unmount(publish(t, d, pod, volumes.ProxyProgram)))
		pkitest.Must(0, os.RemoveAll(kubelet+"/pods/"+pod))
	}
	expect("a", "old")
	remove("a")
	expect("b", "old") // no copy is left
	expect("c", "old")
	remove("b")
	if !os.SameFile(expect("c", "old"), expect("d", "old")) {
		t.Error("two pods have a copy each")
	}

	d = start("new")
	expect("e", "new")
	expect("c", "old") // the kubelet has restarted
	pkitest.Must(0, d.unmount(publish(t, d, "c", volumes.ProxyProgram)))
	expect("c", "new") // the node has rebooted
	expect("d", "old")
}

func TestOnlyTheProxysStateMayBeWritable(t *testing.T) {
	d := newDriver(t.TempDir())
	if _, err := d.NodePublishVolume(t.Context(), &spec.NodePublishVolumeRequest{
		TargetPath:    d.KubeletDir + "/pods/a/volumes/kubernetes.io~csi/b/mount",
		VolumeContext: map[string]string{volumes.Files: volumes.ProxyProgram},
	}); err == nil {
		t.Error("a pod can change the program of all proxies")
	}
}

func TestARestartedKubeletLeavesOnlyAHeldGateOpen(t *testing.T) {
	testenv.NeedPrivileges(t)
	d := newDriver(t.TempDir())
	closed := func() bool { return gate.Closed(publish(t, d, "a", volumes.ProxyState)) }
	if !closed() {
		t.Error("a new gate is open")
	}
	dir := publish(t, d, "a", volumes.ProxyState)
	g := pkitest.Must(gate.Hold(t.Context(), dir))
	pkitest.Must(0, g.Open())
	if closed() {
		t.Error("the gate of a running proxy was closed")
	}
	pkitest.Must(0, g.Release())
	pkitest.Must(0, g.Open()) // as a killed proxy leaves it
	if !closed() {
		t.Error("the gate of a killed proxy stays open")
	}
}
