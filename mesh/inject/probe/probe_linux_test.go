package probe

import (
	"net"
	"net/netip"
	"os/exec"
	"runtime"
	"testing"

	"golang.org/x/sys/unix"

	"github.com/chancery-project/chancery/internal/testenv"
	"github.com/chancery-project/chancery/mesh/capture"
)

// Without a proxy, a probe comes from the node, and gets nothing that the application keeps for local clients.
func TestProbeComesFromTheRemoteAddress(t *testing.T) {
	testenv.NeedPrivileges(t)
	testenv.Program(t, "ip")
	must := func(err error) {
		t.Helper()
		if err != nil {
			t.Fatal(err)
		}
	}
	runtime.LockOSThread() // never unlocked, so the thread exits with the test
	must(unix.Unshare(unix.CLONE_NEWNET))
	pod := netip.MustParseAddr("192.0.2.2")
	must(exec.Command("ip", "link", "set", "lo", "up").Run())
	must(exec.Command("ip", "addr", "add", pod.String(), "dev", "lo").Run())
	must(capture.Apply([]netip.Addr{pod.Prev()}, capture.Exclusions{}))
	l, err := net.Listen("tcp4", "0.0.0.0:0")
	must(err)
	defer l.Close()
	must(Target{Protocol: "tcp", Port: port(l)}.run(t.Context(), pod))
	c, err := l.Accept()
	must(err)
	defer c.Close()
	if got := c.RemoteAddr().(*net.TCPAddr).AddrPort().Addr(); got.String() != "192.88.99.6" {
		t.Errorf("the application sees %s", got)
	}
}
