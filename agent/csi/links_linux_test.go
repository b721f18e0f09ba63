package csi

import (
	"errors"
	"os"
	"strings"
	"testing"

	spec "github.com/container-storage-interface/spec/lib/go/csi"

	"github.com/chancery-project/chancery/internal/testenv"
)

func TestTargetBehindAnotherUsersLinkIsRefused(t *testing.T) {
	testenv.NeedRoot(t)
	d := &driver{Config: Config{KubeletDir: t.TempDir(), SocketDir: t.TempDir()}}
	t.Chdir(d.KubeletDir)
	if err := errors.Join(os.MkdirAll("private/mount", 0o700), os.MkdirAll("pods/a", 0o700), os.Chmod("pods/a", 0o777),
		os.Symlink("../../private", "pods/a/link"), os.Lchown("pods/a/link", 1, 1)); err != nil {
		t.Fatal(err)
	}
	target := d.KubeletDir + "/pods/a/link/mount"
	_, mount := d.NodePublishVolume(t.Context(), &spec.NodePublishVolumeRequest{TargetPath: target, Readonly: true})
	_, unmount := d.NodeUnpublishVolume(t.Context(), &spec.NodeUnpublishVolumeRequest{TargetPath: target})
	for _, err := range []error{mount, unmount} {
		if err == nil || !strings.Contains(err.Error(), "another user's symlink") {
			t.Errorf("got %v", err)
		}
	}
}
