package csi

import (
	"errors"
	"fmt"
	"os"
	"strings"
	"testing"
	"testing/synctest"

	spec "github.com/container-storage-interface/spec/lib/go/csi"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"
)

// Successful mounts are tested with a real kubelet in test/cluster.
func TestInvalidVolumes(t *testing.T) {
	d := &driver{Config: Config{KubeletDir: t.TempDir(), SocketDir: t.TempDir()}}
	for want, r := range map[string]*spec.NodePublishVolumeRequest{
		"csi.readOnly":  {TargetPath: d.KubeletDir + "/pods/a/mount"},
		"--kubelet-dir": {TargetPath: d.KubeletDir + "/pods/../elsewhere", Readonly: true},
	} {
		_, err := d.NodePublishVolume(t.Context(), r)
		if status.Code(err) != codes.InvalidArgument || !strings.Contains(err.Error(), want) {
			t.Errorf("got %v, want InvalidArgument with %q", err, want)
		}
	}
}

func TestUnpublishingRemovesNothingOutsideThePodsDirectory(t *testing.T) {
	d := &driver{Config: Config{KubeletDir: t.TempDir()}}
	config := d.KubeletDir + "/config.yaml"
	if err := os.WriteFile(config, nil, 0o600); err != nil {
		t.Fatal(err)
	}
	request := &spec.NodeUnpublishVolumeRequest{TargetPath: d.KubeletDir + "/pods/../config.yaml"}
	_, err := d.NodeUnpublishVolume(t.Context(), request)
	if _, gone := os.Stat(config); status.Code(err) != codes.InvalidArgument || gone != nil {
		t.Errorf("got %v; the file: %v", err, gone)
	}
}

// The directory pods is a file here, so a volume that passes the checks fails to mount, even for root.
func TestAVolumeWithFilesNeedsItsPodAndIsOneOfFew(t *testing.T) {
	d := &driver{Config: Config{KubeletDir: t.TempDir()}, writers: map[string]*writer{}}
	if err := os.WriteFile(d.KubeletDir+"/pods", nil, 0o600); err != nil {
		t.Fatal(err)
	}
	for i := range 2*maxPodVolumes - 1 {
		d.writers[fmt.Sprint(i)] = &writer{podUID: []string{"full", "room"}[i%2]}
	}
	for _, c := range []struct{ target, format, want string }{
		{"room/volumes/kubernetes.io~csi/svid/mount", "pem", "mounting"},
		{"room/volumes/kubernetes.io~csi/svid/mount", "der", "use pem"},
		{"full/volumes/kubernetes.io~csi/svid/mount", "pem", "a pod can have 8 volumes"},
		{"room/elsewhere/mount", "pem", "unexpected target path"},
	} {
		_, err := d.NodePublishVolume(t.Context(), &spec.NodePublishVolumeRequest{
			TargetPath: d.KubeletDir + "/pods/" + c.target, Readonly: true,
			VolumeContext: map[string]string{"files": c.format},
		})
		if !strings.Contains(fmt.Sprint(err), c.want) {
			t.Errorf("%s: got %v, want %q", c.target, err, c.want)
		}
	}
}

func TestAPodWithoutAnSVIDGetsNoVolume(t *testing.T) {
	w := &writer{stop: func() {}}
	w.failure.Store(new(errors.New("not_attested")))
	target := t.TempDir() + "/mount"
	d := &driver{writers: map[string]*writer{target: w}}
	synctest.Test(t, func(t *testing.T) {
		err := d.publishFiles(t.Context(), target, Content{Format: "pem"}, "")
		if status.Code(err) != codes.FailedPrecondition || !strings.Contains(err.Error(), "not_attested") || len(d.writers) > 0 {
			t.Errorf("got %v, with %d writers left", err, len(d.writers))
		}
	})
}

func TestAVolumesGroupMustBeANumber(t *testing.T) {
	_, err := new(driver).mountFiles("/pods/a/mount", Content{}, "0,uid=0")
	if status.Code(err) != codes.InvalidArgument || !strings.Contains(err.Error(), "unexpected group") {
		t.Errorf("got %v", err)
	}
}
