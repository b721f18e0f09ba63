package csi

import (
	"errors"
	"log/slog"
	"net"
	"os"
	"strings"
	"testing"

	spec "github.com/container-storage-interface/spec/lib/go/csi"
	"golang.org/x/sys/unix"
)

// Without SELinux, labels are ordinary attributes that root may set, so this checks the labels but no access decision.
func TestPublishingRelabelsTheSocket(t *testing.T) {
	const run, other = "system_u:object_r:container_var_run_t:s0\x00", "system_u:object_r:local_t:s0\x00"
	const writable = "socket" + relabelSuffix
	t.Chdir(t.TempDir())
	l, err := net.Listen("unix", "agent.sock")
	if err != nil {
		t.Fatal(err)
	}
	defer l.Close()
	if err := errors.Join(os.Mkdir(writable, 0o755), os.Rename("agent.sock", writable+"/agent.sock"),
		os.WriteFile(writable+"/other", nil, 0o600), os.WriteFile("outside", nil, 0o600),
		os.Symlink("../outside", writable+"/link")); err != nil {
		t.Fatal(err)
	}
	labels := map[string]struct{ before, after string }{
		writable:                 {run, sharedLabel},
		writable + "/agent.sock": {"system_u:object_r:var_run_t:s0:c1,c2\x00", sharedLabel},
		writable + "/other":      {other, other},
		"outside":                {run, run},
	}
	for path, label := range labels {
		if err := unix.Lsetxattr(path, labelAttribute, []byte(label.before), 0); err != nil {
			t.Skipf("cannot set SELinux labels: %v", err)
		}
	}

	// The mount that follows fails, because its source is missing.
	var log strings.Builder
	d := &driver{Config: Config{KubeletDir: ".", SocketDir: "socket", Logger: slog.New(slog.NewTextHandler(&log, nil))}}
	_, err = d.NodePublishVolume(t.Context(), &spec.NodePublishVolumeRequest{TargetPath: "pods/a", Readonly: true})
	if err == nil || !strings.Contains(err.Error(), "mounting pods/a") || log.Len() > 0 {
		t.Fatalf("got %v, and the log %q", err, &log)
	}
	for path, label := range labels {
		got := make([]byte, 256)
		if n, err := unix.Lgetxattr(path, labelAttribute, got); err != nil || string(got[:n]) != label.after {
			t.Errorf("%s: got %q, %v; want %q", path, got[:max(n, 0)], err, label.after)
		}
	}
}

func TestRelabelWithoutSELinuxOrTheMount(t *testing.T) {
	for _, dir := range []string{t.TempDir(), t.TempDir() + "/missing"} {
		if err := relabel(dir); err != nil {
			t.Error(err)
		}
	}
}
