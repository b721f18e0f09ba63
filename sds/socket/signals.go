package socket

import (
	"encoding/binary"
	"fmt"
	"os"
	"runtime"
	"strconv"
	"strings"
	"syscall"
	"time"
)

// This file finds out from /proc whether a process is prepared for a signal.

// sigtimedwait has the number of the system call behind sigwait, on the architectures of the releases.
var sigtimedwait = map[string]string{"amd64": "128", "arm64": "137"}

// samplePause separates the looks at a process's threads.
const samplePause = 10 * time.Millisecond

// Handles reports whether the process catches a signal, or all its threads block it.
func (p Peer) Handles(signal os.Signal) bool {
	number, _ := signal.(syscall.Signal)
	bit := uint64(1) << (number - 1)
	if maskOf(statusOf(p.PID)["SigCgt"])&bit != 0 {
		return true
	}
	// Programs block all signals for a moment when they fork, and a thread may leave sigwait between two reads. So the
	// majority of three looks decides.
	for votes := map[bool]int{}; ; time.Sleep(samplePause) {
		blocked := blocks(p.PID, bit)
		if votes[blocked]++; votes[blocked] == 2 {
			return blocked
		}
	}
}

// maskOf parses the fields of a signal mask in /proc/PID/status.
func maskOf(fields []string) uint64 {
	mask, _ := strconv.ParseUint(strings.Join(fields, ""), 16, 64)
	return mask
}

// blocks reports whether each thread of a process blocks a signal, or waits for it.
func blocks(pid int32, bit uint64) (found bool) {
	threads, _ := os.ReadDir(fmt.Sprintf("/proc/%d/task", pid))
	for _, t := range threads {
		id, _ := strconv.ParseInt(t.Name(), 10, 32)
		status := statusOf(int32(id))
		if state := status["State"]; len(state) == 0 || state[0] == "Z" { // it has exited
			continue
		}
		if maskOf(status["SigBlk"])&bit == 0 && awaitedBy(id)&bit == 0 {
			return false
		}
		found = true
	}
	return found
}

// awaitedBy returns the signals for which a thread waits in sigwait, as tini and dumb-init do. The kernel unblocks them
// for that time, so only the call's argument shows them. Reading that needs CAP_SYS_PTRACE.
func awaitedBy(thread int64) uint64 {
	call, _ := os.ReadFile(fmt.Sprintf("/proc/%d/syscall", thread))
	var number string
	var address int64
	if _, err := fmt.Sscan(string(call), &number, &address); err != nil || number != sigtimedwait[runtime.GOARCH] {
		return 0
	}
	memory, err := os.Open(fmt.Sprintf("/proc/%d/mem", thread))
	if err != nil {
		return 0
	}
	defer memory.Close()
	var set [8]byte
	_, _ = memory.ReadAt(set[:], address) // after a failure, the set is empty
	return binary.LittleEndian.Uint64(set[:])
}
