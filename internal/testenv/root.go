package testenv

import (
	"errors"
	"fmt"
	"os"
	"slices"
	"strings"
	"testing"
)

// capability is one of Linux's, with its number from capabilities(7).
type capability struct {
	name string
	bit  uint
}

var (
	// overUsers let root act as other users, and on their files and processes. A container has them by default.
	overUsers = []capability{
		{"CAP_CHOWN", 0}, {"CAP_DAC_OVERRIDE", 1}, {"CAP_FOWNER", 3}, {"CAP_KILL", 5}, {"CAP_SETGID", 6}, {"CAP_SETUID", 7},
	}
	// overMachine also let root set up namespaces, and inspect every process. Only a privileged container has them.
	overMachine = slices.Concat(overUsers, []capability{{"CAP_NET_ADMIN", 12}, {"CAP_SYS_PTRACE", 19}, {"CAP_SYS_ADMIN", 21}})
)

// IsRoot reports whether this process can act as other users, and on their files and processes.
func IsRoot() bool { return have(overUsers) == nil }

// IsPrivileged reports whether this process has the powers of IsRoot, and can also set up namespaces and inspect every
// process.
func IsPrivileged() bool { return have(overMachine) == nil }

// NeedRoot ends a test unless IsRoot.
func NeedRoot(t testing.TB) {
	t.Helper()
	if err := have(overUsers); err != nil {
		skipOrFail(t, RequireRoot, "acts as other users: %v", err)
	}
}

// NeedPrivileges ends a test unless IsPrivileged.
func NeedPrivileges(t testing.TB) {
	t.Helper()
	if err := have(overMachine); err != nil {
		skipOrFail(t, RequireRoot, "sets up namespaces or inspects other users' processes: %v", err)
	}
}

// initialStatus is read at startup, because it describes the main thread, on which a running test may later act as
// another user.
var initialStatus, errStatus = os.ReadFile("/proc/self/status")

// have returns an error unless this process is root and has the wanted capabilities.
func have(wanted []capability) error {
	if os.Geteuid() != 0 {
		return errors.New("needs root")
	}
	if errStatus != nil {
		return errStatus
	}
	return checkCapabilities(string(initialStatus), wanted)
}

// checkCapabilities looks for the wanted capabilities in the line CapEff of /proc/self/status.
func checkCapabilities(status string, wanted []capability) error {
	_, field, _ := strings.Cut(status, "\nCapEff:")
	var effective uint64
	if _, err := fmt.Sscanf(field, "%x", &effective); err != nil {
		return fmt.Errorf("reading this process's capabilities: %w", err)
	}
	var missing []string
	for _, c := range wanted {
		if effective&(1<<c.bit) == 0 {
			missing = append(missing, c.name)
		}
	}
	if len(missing) > 0 {
		return fmt.Errorf("needs %s", strings.Join(missing, ", "))
	}
	return nil
}
