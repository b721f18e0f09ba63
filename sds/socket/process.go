package socket

import (
	"errors"
	"fmt"
	"os"
	"strconv"
	"strings"
	"time"
)

// ErrNoProcess means that no running process has a PID, or that /proc hides it.
var ErrNoProcess = errors.New("no such process")

// ProcessWith identifies the process that now has a PID. The result has only PID and Start.
func ProcessWith(pid int32) Peer { return Peer{PID: pid, Start: startOf(Peer{PID: pid})} }

// Started returns when a running process started, to a hundredth of a second. It is zero if that is unknown.
func (p Peer) Started() time.Time {
	now := time.Now() // first, so that a delay cannot make the process seem younger
	uptime, _ := os.ReadFile("/proc/uptime")
	var seconds float64
	if _, err := fmt.Sscan(string(uptime), &seconds); err != nil || p.Start>>63 != 0 {
		return time.Time{}
	}
	return now.Add(-time.Duration((seconds - float64(p.Start)/100) * float64(time.Second)))
}

// PeerOfProcess describes a running process of this PID namespace as if it had just connected. The error is
// ErrNoProcess for a zombie, and for a thread that does not lead its process.
func PeerOfProcess(pid int32) (Peer, error) {
	p := ProcessWith(pid)
	status := statusOf(pid)
	p.executable = executableOf(p)
	uids := status["Uid"]
	gids := status["Gid"]
	group := status["Tgid"]
	if len(uids) < 2 || len(gids) < 2 || len(group) != 1 || group[0] != strconv.Itoa(int(pid)) || !p.Running() {
		return Peer{}, ErrNoProcess
	}
	uid, uidErr := strconv.ParseUint(uids[1], 10, 32) // the effective IDs, as for a connection
	gid, gidErr := strconv.ParseUint(gids[1], 10, 32)
	if err := errors.Join(uidErr, gidErr); err != nil {
		return Peer{}, fmt.Errorf("reading the credentials of process %d: %w", pid, err)
	}
	p.UID = uint32(uid)
	p.GID = uint32(gid)
	return p, nil
}

// Running reports whether the process is known to run. Unlike Alive, it is false for a zombie without a pidfd.
func (p Peer) Running() bool {
	stat, _ := os.ReadFile(fmt.Sprintf("/proc/%d/stat", p.PID))
	if start, ok := startTime(string(stat)); !ok || start != p.Start {
		return false
	}
	// These are fields 3 and 20 of /proc/PID/stat. Z is a zombie, and X a dead process.
	fields := strings.Fields(string(stat[strings.LastIndexByte(string(stat), ')')+1:]))
	state := fields[0]
	threads := fields[17]
	return (state != "Z" && state != "X") || threads != "1" // the first thread may exit before the others
}

// SharesPIDNamespace reports whether a PID is known to mean the same process to the peer as to this process.
func (p Peer) SharesPIDNamespace() bool {
	return len(statusOf(p.PID)["NSpid"]) == 1 && p.Alive()
}

// statusOf returns the fields of /proc/PID/status, or none.
func statusOf(pid int32) map[string][]string {
	data, _ := os.ReadFile(fmt.Sprintf("/proc/%d/status", pid))
	fields := map[string][]string{}
	for line := range strings.Lines(string(data)) {
		name, values, _ := strings.Cut(line, ":")
		fields[name] = strings.Fields(values)
	}
	return fields
}
