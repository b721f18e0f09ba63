// Package namespace gives tests network namespaces of their own. It needs root.
package namespace

import (
	"errors"
	"fmt"
	"net"
	"os"
	"os/exec"
	"runtime"
	"strings"
	"testing"

	"golang.org/x/sys/unix"
)

// Network is a network namespace that lasts as long as its test.
type Network struct{ *os.File }

// NewNetwork returns a namespace that has only its loopback interface.
func NewNetwork(t testing.TB) (n Network) {
	t.Helper()
	err := onOwnThread(func() (err error) {
		if err = unix.Unshare(unix.CLONE_NEWNET); err == nil {
			n.File, err = os.Open("/proc/thread-self/ns/net")
		}
		return err
	})
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { n.Close() })
	n.IP(t, "link set lo up")
	return n
}

// Path returns the file by which other programs enter the namespace.
func (n Network) Path() string { return fmt.Sprintf("/proc/%d/fd/%d", os.Getpid(), n.Fd()) }

// Do calls f on a thread that is in the namespace.
func (n Network) Do(f func() error) error {
	return onOwnThread(func() error {
		if err := unix.Setns(int(n.Fd()), unix.CLONE_NEWNET); err != nil {
			return err
		}
		return f()
	})
}

// IP runs the program ip in the namespace, once for each command.
func (n Network) IP(t testing.TB, commands ...string) {
	t.Helper()
	for _, command := range commands {
		args := append([]string{"--net=" + n.Path(), "ip"}, strings.Fields(command)...)
		if out, err := exec.Command("nsenter", args...).CombinedOutput(); err != nil {
			t.Fatalf("ip %s: %v: %s", command, err, out)
		}
	}
}

// Listen opens a TCP listener in the namespace, until the test ends.
func (n Network) Listen(t testing.TB, addr string) (l net.Listener) {
	t.Helper()
	if err := n.Do(func() (err error) { l, err = net.Listen("tcp", addr); return err }); err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { l.Close() })
	return l
}

// onOwnThread runs f, which may enter another network namespace, and then returns the thread to its own. Discarding
// the thread instead would kill any process that another test had started from it with Pdeathsig.
func onOwnThread(f func() error) error {
	runtime.LockOSThread()
	home, err := os.Open("/proc/thread-self/ns/net")
	if err != nil {
		runtime.UnlockOSThread()
		return err
	}
	defer home.Close()
	err = f()
	if stuck := unix.Setns(int(home.Fd()), unix.CLONE_NEWNET); stuck != nil {
		return errors.Join(err, stuck) // the thread stays locked
	}
	runtime.UnlockOSThread()
	return err
}
