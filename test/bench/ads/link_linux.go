package main

import (
	"context"
	"fmt"
	"os"
	"runtime"
	"time"

	"golang.org/x/sys/unix"

	"github.com/chancery-project/chancery/test/bench/parts"
)

// within calls f on a thread in a pod's network namespace.
func within(pod *parts.Process, f func()) {
	runtime.LockOSThread()
	defer runtime.UnlockOSThread()
	home := parts.Must(os.Open("/proc/thread-self/ns/net"))
	defer home.Close()
	namespace := parts.Must(os.Open(fmt.Sprintf("/proc/%d/ns/net", pod.PID())))
	defer namespace.Close()
	parts.Check(unix.Setns(int(namespace.Fd()), unix.CLONE_NEWNET))
	f()
	parts.Check(unix.Setns(int(home.Fd()), unix.CLONE_NEWNET))
}

// linkMTU is large, so that copying packets takes little of the processor.
const linkMTU = 60000

// delay routes the packets between the pods over a link with a round trip time, until the returned function is called.
// The link is a pair of TUN devices, because not every kernel has netem. TCP's own windows apply on it.
func (p *pair) delay(ctx context.Context, roundTrip time.Duration) (remove func()) {
	var ends [2]*os.File
	addresses := [2]string{clientIP, serverIP}
	for i, pod := range p.pods {
		within(pod, func() {
			fd := parts.Must(unix.Open("/dev/net/tun", unix.O_RDWR|unix.O_NONBLOCK|unix.O_CLOEXEC, 0))
			device := parts.Must(unix.NewIfreq("slow"))
			device.SetUint16(unix.IFF_TUN | unix.IFF_NO_PI)
			parts.Check(unix.IoctlIfreq(fd, unix.TUNSETIFF, device))
			ends[i] = os.NewFile(uintptr(fd), "slow")
		})
		run(ctx, pod, "sh", "-ec", fmt.Sprintf("ip link set slow mtu %d up; ip addr add %s peer %s dev slow",
			linkMTU, addresses[i], addresses[1-i]))
	}
	go carry(ends[0], ends[1], roundTrip/2)
	go carry(ends[1], ends[0], roundTrip/2)
	return func() { ends[0].Close(); ends[1].Close() }
}

func carry(from, to *os.File, delay time.Duration) {
	type packet struct {
		data []byte
		due  time.Time
	}
	const most = 1024
	queue := make(chan packet, most)
	free := make(chan []byte, most+2)
	defer close(queue)
	go func() {
		for p := range queue {
			time.Sleep(time.Until(p.due))
			to.Write(p.data)
			free <- p.data[:linkMTU]
		}
	}()
	for {
		var buffer []byte
		select {
		case buffer = <-free:
		default:
			buffer = make([]byte, linkMTU)
		}
		n, err := from.Read(buffer)
		if err != nil {
			return
		}
		queue <- packet{buffer[:n], time.Now().Add(delay)}
	}
}
