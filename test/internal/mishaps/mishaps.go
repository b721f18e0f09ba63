// Package mishaps has the Bash scripts with which the lifecycle tests fill an agent's disk and a log's pipe. They are
// for a test's own hosts and nodes, and need the options errexit and pipefail.
package mishaps

import "regexp"

// StateDir is where an agent keeps its state, on a host and on a node.
const StateDir = "/var/lib/chancery-agent"

// DiskFinding is the ID of the finding about an agent's full disk.
const DiskFinding = "agent.disk"

// MountDisk moves StateDir to a small disk. No agent may be running.
const MountDisk = `mkdir -p /mnt/small ` + StateDir + `
	mount -t tmpfs -o size=16m,mode=755 small /mnt/small
	cp -a ` + StateDir + ` /mnt/small/agent
	find ` + StateDir + ` -mindepth 1 -delete
	mount --bind /mnt/small/agent ` + StateDir + "\n"

// UnmountDisk moves StateDir back, so that it outlives a reboot. No agent may be running.
const UnmountDisk = `umount ` + StateDir + `
	cp -a /mnt/small/agent/. ` + StateDir + `
	umount /mnt/small
	`

// FillDisk takes all space on the small disk. Like a snapshot, its hard links keep deleted files from freeing any. It
// repeats both, because the agent may be replacing a file.
const FillDisk = `mountpoint /mnt/small
	mkdir /mnt/small/other
	for round in 1 2 3; do
		cp -al /mnt/small/agent /mnt/small/other/$round || true
		cat /dev/zero >>/mnt/small/other/log || true
	done
	` + diskIsFull

// FreeDisk fails unless the disk is still full.
const FreeDisk = diskIsFull + "rm -r /mnt/small/other\n"

const diskIsFull = "df " + StateDir + "; test $(stat -fc %a " + StateDir + ") = 0\n"

// FillPipe fills a pipe whose reader has stopped. The path may be that of a descriptor in /proc. Opening it anew leaves
// the other writers in blocking mode.
func FillPipe(path string) string {
	return "test -p " + path + `
		for size in 4096 1; do
			yes 'a line that fills the pipe' | dd of=` + path + ` oflag=nonblock bs=$size count=5000 || true
		done
		` + PipeIsFull(path)
}

// PipeIsFull fails if a pipe takes one more byte.
func PipeIsFull(path string) string {
	return "{ echo | dd of=" + path + " oflag=nonblock conv=nocreat 2>&1 || true; } | grep 'temporarily unavailable'\n"
}

var finding = regexp.MustCompile(`(?m)^(?:warning|critical) +(.*)`)

// ReportsOnlyDisk reports whether the screen of `chancery status` has one finding, which names this host's full disk.
func ReportsOnlyDisk(screen, host string) bool {
	want := regexp.MustCompile(`^` + DiskFinding + ` .*` + StateDir + `.*no space left.*\b` + host + `\b`)
	findings := finding.FindAllStringSubmatch(screen, -1)
	return len(findings) == 1 && want.MatchString(findings[0][1])
}
