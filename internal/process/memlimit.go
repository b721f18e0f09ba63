package process

import (
	"io/fs"
	"os"
	"path"
	"slices"
	"strconv"
	"strings"
	"sync"
	"time"
)

// unlimited is below what cgroup v1 shows for no limit, which is the largest int64 rounded down to a page.
const unlimited = 1 << 60

// cacheFor is how long a limit is remembered. A running container can be resized.
const cacheFor = 10 * time.Second

var cached struct {
	sync.Mutex
	limit int64
	read  time.Time
}

// MemoryLimit returns the lowest memory limit of this process's control group and its visible ancestors, in bytes, or 0
// if there is none.
func MemoryLimit() int64 {
	cached.Lock()
	defer cached.Unlock()
	if time.Since(cached.read) >= cacheFor {
		cached.limit = readCgroupLimit(os.DirFS("/"))
		cached.read = time.Now()
	}
	return cached.limit
}

// readCgroupLimit returns the lowest memory limit of this process's control group and its ancestors, or 0. root is the
// root of the file system.
func readCgroupLimit(root fs.FS) (lowest int64) {
	groups, _ := fs.ReadFile(root, "proc/self/cgroup") // absent on other systems
	mounts, _ := fs.ReadFile(root, "proc/self/mountinfo")
	group, v1 := groupOf(string(groups))
	if group == "" {
		return 0
	}
	files := []string{"memory.max", "memory.high"} // above memory.high, the kernel throttles the process
	if v1 {
		files = []string{"memory.limit_in_bytes"}
	}
	top, below := mountOf(string(mounts), group, v1)
	for ; top != ""; below = path.Dir(below) {
		for _, name := range files {
			data, _ := fs.ReadFile(root, path.Join(top, below, name)[1:])
			n, err := strconv.ParseInt(strings.TrimSpace(string(data)), 10, 64)
			if err == nil && n > 0 && n < unlimited && (lowest == 0 || n < lowest) {
				lowest = n
			}
		}
		if below == "/" {
			break
		}
	}
	return lowest
}

// groupOf returns the process's path in the hierarchy that has the memory controller. groups is /proc/self/cgroup, with
// lines such as "4:memory:/a/b" for cgroup v1 and "0::/a/b" for v2. A hybrid system lists both versions, and has the
// controller in v1.
func groupOf(groups string) (group string, v1 bool) {
	for line := range strings.Lines(groups) {
		switch f := strings.SplitN(strings.TrimSuffix(line, "\n"), ":", 3); {
		case len(f) < 3:
		case slices.Contains(strings.Split(f[1], ","), "memory"):
			return f[2], true
		case f[0] == "0":
			group = f[2]
		}
	}
	return group, false
}

// unescape reverses the escapes of mountinfo.
var unescape = strings.NewReplacer(`\040`, " ", `\011`, "\t", `\012`, "\n", `\134`, `\`)

// mountOf returns the mount point that shows a group, and the group's absolute path below it. A container without a
// cgroup namespace sees the host's path, and has only its own part of the hierarchy mounted.
//
// mounts is /proc/self/mountinfo. Its lines have the form "ID PARENT DEVICE ROOT MOUNT-POINT ... - TYPE SOURCE
// OPTIONS".
func mountOf(mounts, group string, v1 bool) (top, below string) {
	for line := range strings.Lines(mounts) {
		before, after, _ := strings.Cut(line, " - ")
		mount := strings.Fields(before)
		system := strings.Fields(after)
		if len(mount) < 5 || len(system) < 3 || !path.IsAbs(mount[4]) {
			continue
		}
		if (v1 && (system[0] != "cgroup" || !slices.Contains(strings.Split(system[2], ","), "memory"))) ||
			(!v1 && system[0] != "cgroup2") {
			continue
		}
		rest, ok := strings.CutPrefix(group+"/", strings.TrimSuffix(unescape.Replace(mount[3]), "/")+"/")
		if ok && !strings.HasPrefix(rest, "../") { // the last mount hides earlier ones
			top = unescape.Replace(mount[4])
			below = path.Join("/", rest)
		}
	}
	return top, below
}
