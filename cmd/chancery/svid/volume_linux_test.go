package svid

import (
	"context"
	"fmt"
	"log/slog"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"syscall"
	"testing"

	spec "github.com/container-storage-interface/spec/lib/go/csi"
	"google.golang.org/grpc"
	"google.golang.org/grpc/credentials/insecure"

	"github.com/chancery-project/chancery/agent/csi"
	"github.com/chancery-project/chancery/api/delivery"
	"github.com/chancery-project/chancery/internal/testenv"
	"github.com/chancery-project/chancery/trust/pki/pkitest"
)

// startDriver runs the CSI driver, and returns the kubelet's client and the path of a pod's volume.
func startDriver(t *testing.T, o *offering) (_ spec.NodeClient, target string) {
	kubelet := filepath.Dir(o.socket)
	pkitest.Must(0, os.Mkdir(kubelet+"/plugins_registry", 0o700))
	done := make(chan error)
	go func() {
		done <- csi.Serve(t.Context(), csi.Config{
			KubeletDir: kubelet, Logger: slog.New(slog.DiscardHandler), Write: WriteVolume, Socket: o.socket,
			Memory: csi.NewMemory(t.Context()),
		})
	}()
	conn := pkitest.Must(grpc.NewClient("unix://"+kubelet+"/plugins_registry/"+csi.DriverName+".sock",
		grpc.WithTransportCredentials(insecure.NewCredentials()), grpc.WithDefaultCallOptions(grpc.WaitForReady(true))))
	target = kubelet + "/pods/pod/volumes/kubernetes.io~csi/tls/mount"
	t.Cleanup(func() {
		conn.Close()
		<-done
		_ = syscall.Unmount(target, syscall.MNT_DETACH) // after a failure
	})
	return spec.NewNodeClient(conn), target
}

func TestAnUnmountedVolumePutsNoKeyOnTheNode(t *testing.T) {
	testenv.NeedPrivileges(t)
	o := newOffering(t)
	o.origins = &delivery.Origins{Registered: []string{"/web", "/db"}} // a volume has no --id to ask for
	first := o.offer("old/web", "old/db")
	kubelet, target := startDriver(t, o)
	publish := &spec.NodePublishVolumeRequest{
		TargetPath: target, Readonly: true, VolumeContext: map[string]string{"files": "pem"},
	}
	pkitest.Must(kubelet.NodePublishVolume(t.Context(), publish))
	opened := pkitest.Must(os.Open(target))
	defer opened.Close()
	inContainer := fmt.Sprint("/proc/self/fd/", opened.Fd())
	o.offer("old/db")
	o.awaitAck("to change the identity, delete the pod")
	if held(inContainer) != first {
		t.Errorf("the volume has %s", held(inContainer))
	}
	backup := t.TempDir()
	pkitest.Must(exec.Command("cp", "-a", target+"/.", backup).Output())
	latest := o.offer("old/web")
	o.awaitAck("")
	pkitest.Must(exec.Command("cp", "-a", "--remove-destination", backup+"/.", target).Output())
	awaitHeld(t, inContainer, latest)

	pkitest.Must(0, syscall.Unmount(target, syscall.MNT_DETACH))
	o.awaitAck("no longer mounted")
	pkitest.Must(kubelet.NodePublishVolume(t.Context(), publish)) // as after a restart of the kubelet
	awaitHeld(t, inContainer, o.offer("old/web"))
	o.awaitAck("no longer mounted")
	if onDisk := pkitest.Must(os.ReadDir(target)); len(onDisk) > 0 {
		t.Errorf("the node's disk has %v", onDisk)
	}

	pkitest.Must(0, os.WriteFile(target+"/svid_key.pem", nil, 0o600))
	pkitest.Must(kubelet.NodeUnpublishVolume(t.Context(), &spec.NodeUnpublishVolumeRequest{TargetPath: target}))
	if _, err := os.Stat(target); err == nil {
		t.Error("the volume's directory is left, so the pod's deletion hangs")
	}
}

func TestAVolumesWriterStartsOnlyInATmpfsOfItsOwn(t *testing.T) {
	inMemory := pkitest.Must(os.MkdirTemp("/dev/shm", "svid"))
	defer os.RemoveAll(inMemory)
	ended, cancel := context.WithCancel(t.Context())
	cancel()
	missing := filepath.Join(t.TempDir(), "mount")
	for dir, want := range map[string]string{
		t.TempDir(): "no longer mounted", inMemory: "no longer mounted", missing: "no such",
	} {
		err := WriteVolume(ended, csi.Volume{Socket: "unused", Dir: dir, Logger: slog.New(slog.DiscardHandler)})
		if !strings.Contains(fmt.Sprint(err), want) {
			t.Errorf("%s: got %v, want %q", dir, err, want)
		}
	}
}
