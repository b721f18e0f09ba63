package csi

import (
	"strings"
	"testing"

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
