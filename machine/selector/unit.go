package selector

import (
	"errors"
	"os"
	"strings"
)

// readUnit returns the system service of the process whose directory in /proc is dir, or "".
func readUnit(dir string) (string, error) {
	cgroups, err := os.ReadFile(dir + "/cgroup")
	if err != nil {
		return "", &Error{ReasonNotVisible, err}
	}
	return unitOf(string(cgroups))
}

// unitOf returns the system service named in /proc/PID/cgroup, or "" if there is none.
//
// It is the first element of the path that is not a slice. Only root can create cgroups down to there. Anything below
// may be delegated to a user's service manager or a container, which can choose any name.
func unitOf(cgroups string) (string, error) {
	unified, legacy := cgroupPaths(cgroups)
	path := unified
	if path == "" || path == "/" {
		path = legacy
	}
	for name := range strings.SplitSeq(strings.TrimPrefix(path, "/"), "/") {
		switch {
		case name == "..":
			return "", &Error{ReasonUnitUnknown, errors.New("the process is outside the agent's cgroup namespace")}
		case strings.HasSuffix(name, ".service"):
			return strings.TrimPrefix(name, "_"), nil // systemd escapes names such as cpu.service
		case !strings.HasSuffix(name, ".slice"):
			return "", nil
		}
	}
	return "", nil
}

// cgroupPaths returns a process's cgroups in the unified hierarchy and in systemd's of cgroup v1. Their lines look like
// "0::/system.slice/web.service" and "1:name=systemd:/system.slice/web.service".
func cgroupPaths(cgroups string) (unified, legacy string) {
	for line := range strings.Lines(cgroups) {
		switch fields := strings.SplitN(strings.TrimSuffix(line, "\n"), ":", 3); {
		case len(fields) < 3:
		case fields[0] == "0":
			unified = fields[2]
		case fields[1] == "name=systemd":
			legacy = fields[2]
		}
	}
	return unified, legacy
}
