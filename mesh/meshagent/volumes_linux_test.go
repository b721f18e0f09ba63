package meshagent

import (
	"context"
	"log/slog"
	"os"
	"path/filepath"
	"testing"

	spec "github.com/container-storage-interface/spec/lib/go/csi"
	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/credentials/insecure"
	"google.golang.org/grpc/status"

	"github.com/chancery-project/chancery/agent/csi"
	"github.com/chancery-project/chancery/internal/testenv"
	"github.com/chancery-project/chancery/kube/volumes"
	"github.com/chancery-project/chancery/mesh/inject/barrier"
	"github.com/chancery-project/chancery/test/process"
)

// kubelet calls a CSI driver that has the mesh's volumes.
type kubelet struct {
	t      *testing.T
	dir    string
	driver spec.NodeClient
	stop   func()
}

func newKubelet(t *testing.T) *kubelet {
	k := &kubelet{t: t, dir: must(os.MkdirTemp("", "kubelet")), stop: func() {}} // short enough for a socket
	t.Cleanup(func() { k.stop(); os.RemoveAll(k.dir) })
	must(0, os.Mkdir(k.dir+"/plugins_registry", 0o700))
	k.restartDriver()
	return k
}

func (k *kubelet) restartDriver() {
	k.stop()
	ctx, cancel := context.WithCancel(context.Background())
	done := make(chan error, 1)
	go func() {
		done <- csi.Serve(ctx, csi.Config{
			KubeletDir: k.dir, Socket: k.dir + "/agent.sock", Logger: slog.New(slog.DiscardHandler),
			Extensions: []csi.Extension{Volumes},
		})
	}()
	path := k.dir + "/plugins_registry/" + csi.DriverName + ".sock"
	process.Eventually(k.t, process.Timeout, "the driver listens", func() error { _, err := os.Stat(path); return err })
	conn := must(grpc.NewClient("unix://"+path, grpc.WithTransportCredentials(insecure.NewCredentials()),
		grpc.WithDefaultCallOptions(grpc.WaitForReady(true))))
	k.driver = spec.NewNodeClient(conn)
	k.stop = func() { conn.Close(); cancel(); must(0, <-done) }
}

// publish mounts a pod's volume of a kind, and returns its path.
func (k *kubelet) publish(pod, kind string) string {
	target := filepath.Join(k.dir, "pods", pod, "volumes/kubernetes.io~csi", kind, "mount")
	k.t.Cleanup(func() { k.unpublish(target) })
	must(k.driver.NodePublishVolume(k.t.Context(), &spec.NodePublishVolumeRequest{
		TargetPath: target, Readonly: kind == volumes.ProxyProgram, VolumeContext: map[string]string{volumes.Files: kind},
	}))
	return target
}

func (k *kubelet) unpublish(target string) {
	must(k.driver.NodeUnpublishVolume(context.Background(), &spec.NodeUnpublishVolumeRequest{TargetPath: target}))
}

func TestPodsShareTheProgramOfTheirRelease(t *testing.T) {
	testenv.NeedPrivileges(t)
	k := newKubelet(t)
	defer func(own string) { ownProgram = own }(ownProgram)
	ownProgram = k.dir + "/release"
	start := func(release string) {
		must(0, os.WriteFile(ownProgram, []byte(release), 0o700))
		k.restartDriver()
	}
	start("old")
	expect := func(pod, release string) os.FileInfo {
		t.Helper()
		program := k.publish(pod, volumes.ProxyProgram) + "/chancery"
		info := must(os.Stat(program))
		if got := string(must(os.ReadFile(program))); got != release || info.Mode() != 0o555 {
			t.Errorf("pod %s has the release %q, with mode %s", pod, got, info.Mode())
		}
		return info
	}
	remove := func(pod string) {
		k.unpublish(k.publish(pod, volumes.ProxyProgram))
		must(0, os.RemoveAll(k.dir+"/pods/"+pod))
	}
	expect("a", "old")
	remove("a")
	expect("b", "old") // no copy is left
	expect("c", "old")
	remove("b")
	if !os.SameFile(expect("c", "old"), expect("d", "old")) {
		t.Error("two pods have a copy each")
	}

	start("new")
	expect("e", "new")
	expect("c", "old") // the kubelet has restarted
	k.unpublish(k.publish("c", volumes.ProxyProgram))
	expect("c", "new") // the node has rebooted
	expect("d", "old")
}

func TestOnlyTheProxysStateMayBeWritable(t *testing.T) {
	k := newKubelet(t)
	if _, err := k.driver.NodePublishVolume(t.Context(), &spec.NodePublishVolumeRequest{
		TargetPath:    k.dir + "/pods/a/volumes/kubernetes.io~csi/b/mount",
		VolumeContext: map[string]string{volumes.Files: volumes.ProxyProgram},
	}); status.Code(err) != codes.InvalidArgument {
		t.Error("a pod can change the program of all proxies")
	}
}

func TestARestartedKubeletLeavesOnlyAHeldGateOpen(t *testing.T) {
	testenv.NeedPrivileges(t)
	k := newKubelet(t)
	closed := func() bool { return barrier.Closed(k.publish("a", volumes.ProxyState)) }
	if !closed() {
		t.Error("a new gate is open")
	}
	dir := k.publish("a", volumes.ProxyState)
	g := must(barrier.Hold(t.Context(), dir))
	must(0, g.Open())
	if closed() {
		t.Error("the gate of a running proxy was closed")
	}
	must(0, g.Release())
	must(0, g.Open()) // as a killed proxy leaves it
	if !closed() {
		t.Error("the gate of a killed proxy stays open")
	}
}
