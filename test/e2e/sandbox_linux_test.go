package e2e

import (
	"context"
	"encoding/json"
	"net"
	"net/netip"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/chancery-project/chancery/mesh/capture"
	"github.com/chancery-project/chancery/test/process"
	"github.com/chancery-project/chancery/trust/pki/pkitest"
)

// serveCapture runs the node's side of capture, and returns the directory of its socket. It authorizes every pod.
func serveCapture(t *testing.T) (dir string) {
	dir = t.TempDir()
	installer := filepath.Join(t.TempDir(), "i")
	l := pkitest.Must(net.Listen("unix", filepath.Join(dir, capture.SocketName)))
	var wg sync.WaitGroup
	t.Cleanup(wg.Wait)
	wg.Go(func() {
		in := capture.Installer{Node: []netip.Addr{netip.MustParseAddr(podGateway)}}
		if err := in.Serve(t.Context(), installer); err != nil {
			t.Error(err)
		}
	})
	process.Eventually(t, waitTimeout, "the installer", func() error { _, err := os.Stat(installer); return err })
	wg.Go(func() {
		capture.Accept(t.Context(), l, func(pod *net.UnixConn) {
			defer pod.Close()
			capture.Relay(t.Context(), pod, installer, func() error { return nil })
		})
	})
	return dir
}

// The application would start after the init container, with neither mutual TLS nor policies.
func TestCaptureFailsUnderGVisor(t *testing.T) {
	t.Parallel()
	runsc := process.Tool(t, "runsc")
	binary := ChanceryBinary(t)
	node := newPodNetwork(t)
	sockets := serveCapture(t)
	const viaAgent = "--via-agent=/run/chancery/" + capture.SocketName
	for name, c := range map[string]struct{ flag, hostSockets, want string }{
		"agent":         {viaAgent, "open", "this pod's traffic is not captured"},
		"agent, closed": {viaAgent, "none", "cannot ask the node's agent from this pod"},
		"pod":           {"--node-ip=" + podGateway, "none", "the kernel must be Linux"},
	} {
		bundle := t.TempDir()
		type object = map[string]any
		bind := func(from, to string) object {
			return object{"type": "bind", "source": from, "destination": to, "options": []string{"ro"}}
		}
		admin := []string{"CAP_NET_ADMIN"}
		writeFile(t, filepath.Join(bundle, "config.json"), string(pkitest.Must(json.Marshal(object{
			"ociVersion": "1.0.0", "root": object{"path": t.TempDir()},
			"mounts": []object{bind(binary, "/chancery"), bind(sockets, "/run/chancery")},
			"process": object{
				"cwd": "/", "args": []string{"/chancery", "proxy", "capture", c.flag},
				"capabilities": object{"bounding": admin, "permitted": admin, "effective": admin},
			},
		}))), 0o600)
		ctx, cancel := context.WithTimeout(t.Context(), 2*time.Minute)
		cmd := exec.CommandContext(ctx, "nsenter", "--net="+node.path(), runsc, "--root="+t.TempDir(),
			"--ignore-cgroups", "--network=none", "--host-uds="+c.hostSockets, "run", "--bundle="+bundle, "init")
		cmd.WaitDelay = time.Second
		out, err := cmd.CombinedOutput()
		cancel()
		if err == nil || !strings.Contains(string(out), c.want) || !strings.Contains(string(out), "runtimeClassName") {
			t.Errorf("%s: got %v: %s", name, err, out)
		}
		t.Logf("%s: %s", name, out)
	}

	out, err := exec.Command("nsenter", "--net="+newNetns(t).path(), binary, "proxy", "capture",
		"--via-agent="+filepath.Join(sockets, capture.SocketName)).CombinedOutput()
	if err != nil {
		t.Errorf("without a sandbox: %v: %s", err, out)
	}
}
