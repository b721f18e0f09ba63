// Package hosts boots Debian under real systemd, for tests that install Chancery as its users do. The hosts and their
// network exist only in namespaces of their own, and end with the test.
package hosts

import (
	"os"
	"runtime"
	"strconv"
	"testing"

	"golang.org/x/sys/unix"

	"github.com/chancery-project/chancery/internal/testenv"
	"github.com/chancery-project/chancery/test/process"
)

// TestAddress is the test's own address on a Network.
const TestAddress = "10.0.0.1"

// Network is the subnet 10.0.0.0/24. It has no route to any other.
type Network struct {
	t      *testing.T
	image  string
	mounts []string
	disks  string           // a tmpfs in the mount namespace of holder
	holder *process.Process // keeps that namespace, and the one with the bridge
}

// NewNetwork returns a network whose hosts boot from the root file system of a tool. Each mount, written as
// SOURCE:TARGET, is a directory that they can read.
func NewNetwork(t *testing.T, tool string, mounts ...string) *Network {
	t.Helper()
	n := &Network{t: t, image: process.Tool(t, tool), mounts: mounts, disks: t.TempDir()}
	testenv.NeedPrivileges(t)
	const setUp = `mount -t tmpfs none "$0"
		ip link add hosts up type bridge
		ip link set hosts address 02:00:00:00:00:01 # or it would change as hosts come and go
		ip address add ` + TestAddress + `/24 dev hosts
		echo ready
		exec sleep infinity`
	n.holder = process.Start(t, process.Config{
		Name: "network", Path: "unshare", Args: []string{"--mount", "--net", "sh", "-ec", setUp, n.disks},
	})
	n.holder.WaitLog(t, process.Timeout, "ready")
	return n
}

func (n *Network) pid() string { return strconv.Itoa(n.holder.PID()) }

// Inside calls f on a thread whose new sockets belong to the network. f must use addresses, not host names.
func (n *Network) Inside(f func() error) error {
	namespace, err := os.Open("/proc/" + n.pid() + "/ns/net")
	if err != nil {
		return err
	}
	defer namespace.Close()
	result := make(chan error)
	go func() {
		runtime.LockOSThread() // and never unlocked, so that no other goroutine gets the thread
		err := unix.Setns(int(namespace.Fd()), unix.CLONE_NEWNET)
		if err == nil {
			err = f()
		}
		result <- err
	}()
	return <-result
}
