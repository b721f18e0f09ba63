package capture

import (
	"errors"
	"fmt"
	"net"
	"os"
	"runtime"

	"golang.org/x/sys/unix"
)

const threadNamespace = "/proc/thread-self/ns/net"

// hostNamespace is the node's network namespace, provided that the installer's pod has hostPID.
var hostNamespace = "/proc/1/ns/net"

// sendConn passes the file descriptor of conn over the socket to.
func sendConn(to, conn *net.UnixConn) error {
	raw, err := conn.SyscallConn()
	if err != nil {
		return err
	}
	var sendErr error
	err = raw.Control(func(fd uintptr) { _, _, sendErr = to.WriteMsgUnix([]byte{0}, unix.UnixRights(int(fd)), nil) })
	return errors.Join(err, sendErr)
}

// receiveNamespace returns the network namespace of the connection that sendConn passed.
func receiveNamespace(from *net.UnixConn) (*os.File, error) {
	control := make([]byte, unix.CmsgSpace(4))
	_, n, _, _, err := from.ReadMsgUnix(make([]byte, 1), control)
	if err != nil {
		return nil, err
	}
	var fds []int
	if messages, _ := unix.ParseSocketControlMessage(control[:n]); len(messages) == 1 {
		fds, _ = unix.ParseUnixRights(&messages[0])
	}
	for _, fd := range fds {
		defer unix.Close(fd)
	}
	if len(fds) != 1 {
		return nil, errors.New("the request must carry one connection")
	}
	// Another kind of file could give the ioctl another meaning.
	if family, _ := unix.GetsockoptInt(fds[0], unix.SOL_SOCKET, unix.SO_DOMAIN); family != unix.AF_UNIX {
		return nil, errors.New("the request carries no Unix socket")
	}
	ns, err := unix.IoctlRetInt(fds[0], unix.SIOCGSKNS)
	if err != nil {
		return nil, err
	}
	return os.NewFile(uintptr(ns), "network namespace"), nil
}

// install serves one request of the agent. It receives a pod's connection and the request, and installs the rules in
// that pod's network namespace.
func (in Installer) install(agent *net.UnixConn) error {
	ns, err := receiveNamespace(agent)
	if err != nil {
		return fmt.Errorf("finding the pod's network namespace: %w", err)
	}
	defer ns.Close()
	e, err := readRequest(agent)
	if err != nil {
		return err
	}
	target, err := ns.Stat()
	if err != nil {
		return err
	}
	for _, path := range []string{hostNamespace, threadNamespace} {
		if other, err := os.Stat(path); err == nil && os.SameFile(target, other) {
			return Refuse("refusing to capture the traffic of the node or its agent; " +
				"a pod with hostNetwork cannot have a proxy")
		}
	}
	return within(ns, func() error {
		if e.Waypoint {
			if _, err := podAddresses(in.Node); err != nil {
				return err
			}
			return withTables(guardWaypoint)
		}
		return apply(in.Node, e.Exclusions, installOnce)
	})
}

func enter(ns *os.File) error { return unix.Setns(int(ns.Fd()), unix.CLONE_NEWNET) }

// within runs f on a thread in a network namespace.
func within(ns *os.File, f func() error) error {
	done := make(chan error)
	go func() {
		runtime.LockOSThread()
		own, err := os.Open(threadNamespace)
		if err != nil {
			runtime.UnlockOSThread()
			done <- err
			return
		}
		defer own.Close()
		if err = enter(ns); err == nil {
			err = f()
		} else {
			err = fmt.Errorf("entering the pod's network namespace: %w", err)
		}
		if enter(own) == nil { // otherwise the thread exits with the goroutine
			runtime.UnlockOSThread()
		}
		done <- err
	}()
	return <-done
}
