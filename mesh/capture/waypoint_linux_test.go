package capture

import (
	"errors"
	"net"
	"syscall"
	"testing"

	"golang.org/x/sys/unix"

	"github.com/chancery-project/chancery/mesh"
	"github.com/chancery-project/chancery/test/process"
)

func TestOnlyZtunnelReachesAGuardedWaypoint(t *testing.T) {
	d := newDaemonSet(t)
	pod := newNamespace(t)
	pod.serve("waypoint", mesh.WaypointPort, 8080)
	dial := func(address string, mark int) error {
		dialer := net.Dialer{Timeout: process.Timeout, Control: func(_, _ string, c syscall.RawConn) error {
			return c.Control(func(fd uintptr) { unix.SetsockoptInt(int(fd), unix.SOL_SOCKET, unix.SO_MARK, mark) })
		}}
		return pod.try(func() error {
			conn, err := dialer.Dial("tcp", address)
			if err == nil {
				conn.Close()
			}
			return err
		})
	}
	agent, err := net.ListenUnix("unix", &net.UnixAddr{Name: d.relay})
	if err != nil {
		t.Fatal(err)
	}
	defer agent.Close()
	pod.do(func() error {
		conn, err := net.Dial("unix", d.relay)
		t.Cleanup(func() { conn.Close() })
		return err
	})
	envoy, err := agent.AcceptUnix()
	if err != nil {
		t.Fatal(err)
	}
	defer envoy.Close()
	d.startInstaller()
	for range 2 { // as after a restart of the agent
		process.Eventually(t, process.Timeout, "the rule is installed", func() error {
			return GuardWaypoint(t.Context(), envoy, d.installer)
		})
	}
	for _, host := range []string{"127.0.0.1", "[::1]", "[::ffff:127.0.0.1]"} {
		for mark, admitted := range map[int]bool{0: false, 0x111: false, 1337: true, 0x4000 | 1337: true} {
			if err := dial(host+":15088", mark); (err == nil) != admitted || (!admitted && !errors.Is(err, unix.ECONNREFUSED)) {
				t.Errorf("%s with the mark %#x: %v", host, mark, err)
			}
		}
		if err := dial(host+":8080", 0); err != nil {
			t.Errorf("another port: %v", err)
		}
	}
	if n := pod.ruleCount(); n != 1 {
		t.Errorf("the pod has %d rules", n)
	}
}
