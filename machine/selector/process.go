package selector

import (
	"cmp"
	"errors"
	"fmt"
	"os"
	"slices"
	"strconv"
	"strings"
	"sync"

	"github.com/chancery-project/chancery/sds/socket"
)

// Reasons why a process cannot be attested. They are safe to send to the caller and to use as metric labels.
const (
	ReasonNotVisible       = "process_not_visible"
	ReasonExited           = "process_exited"
	ReasonChangedUser      = "process_changed_user"
	ReasonAccountLookup    = "account_lookup_failed"
	ReasonUnitUnknown      = "unit_unknown"
	ReasonBinaryUnreadable = "binary_unreadable"
	ReasonBinaryDeleted    = "binary_deleted"
	ReasonBinaryTooLarge   = "binary_too_large"

	ReasonContainerUnknown  = "container_unknown"
	ReasonEngineUnavailable = "container_engine_unavailable"
)

// Error is the failure of an attestor.
type Error struct {
	Reason string
	Err    error
}

// Error returns the reason and the details.
func (e *Error) Error() string { return e.Reason + ": " + e.Err.Error() }

// Unwrap returns the details.
func (e *Error) Unwrap() error { return e.Err }

// Attestor inspects processes, and caches the hashes of their binaries. The zero value is ready for concurrent use.
type Attestor struct {
	MaxBinarySize int64 // of binaries that are hashed; 0 means DefaultMaxBinarySize
	// ContainerSockets are the API sockets of container engines; see DefaultContainerSockets. It has no default.
	ContainerSockets []string

	hashes hashCache
}

// Process is a socket's peer. Each of its properties is read when a selector first needs it, and the result is kept,
// even if it is an error. It is safe for concurrent use.
type Process struct {
	peer   socket.Peer
	groups func() ([]string, error)
	unit   func() (string, error)
	binary func() (binary, error)
	hash   func() (string, error)

	placement func() (placement, error)
	container func() (*container, error) // nil if the engines deny the placement
}

// Process returns the process of a peer. It reads nothing yet.
func (a *Attestor) Process(peer socket.Peer) *Process {
	limit := cmp.Or(a.MaxBinarySize, DefaultMaxBinarySize)
	p := &Process{
		peer:   peer,
		groups: lazily(peer, func(dir string) ([]string, error) { return readGroups(dir, peer.UID) }),
		unit:   lazily(peer, readUnit),
		binary: lazily(peer, readBinary),
		hash:   lazily(peer, func(dir string) (string, error) { return a.hashes.of(dir+"/exe", limit) }),
	}
	p.placement = lazily(peer, readPlacement)
	p.container = lazily(peer, func(string) (*container, error) {
		at, err := p.placement()
		if err != nil {
			return nil, err
		}
		return a.findContainer(at, func(pid int) (placement, error) { return readPlacement(fmt.Sprint("/proc/", pid)) })
	})
	return p
}

// lazily calls read at most once, with the peer's directory in /proc.
func lazily[T any](peer socket.Peer, read func(dir string) (T, error)) func() (T, error) {
	return sync.OnceValues(func() (T, error) {
		var none T
		if peer.PID <= 0 {
			return none, &Error{ReasonNotVisible, errors.New("the process is outside the agent's PID namespace")}
		}
		value, err := read(fmt.Sprintf("/proc/%d", peer.PID))
		if peer.Alive() { // so the PID was not reused before the read
			return value, err
		}
		if !socket.Exited(peer.PID, peer.Start) {
			return none, &Error{ReasonNotVisible, fmt.Errorf("process %d has exited, or /proc hides it", peer.PID)}
		}
		return none, &Error{ReasonExited, fmt.Errorf("process %d has exited", peer.PID)}
	})
}

// Matches reports whether the process matches all selectors. One mismatch decides, even if another attestor fails.
// Otherwise a failure is returned as an *Error, and the caller must refuse the process.
func (p *Process) Matches(set Set) (bool, error) {
	var failure error
	for _, s := range set {
		ok, err := p.matches(s, set)
		if err == nil && !ok {
			return false, nil
		}
		failure = cmp.Or(failure, err)
	}
	return failure == nil && len(set) > 0, failure
}

// matches reports whether the process matches one selector. A container selector needs its set for the owner.
func (p *Process) matches(s Selector, set Set) (bool, error) {
	switch s.Type {
	case UID:
		return s.Value == decimal(p.peer.UID), nil
	case User:
		uid, err := uidByName.get(s.Value)
		return uid == decimal(p.peer.UID), err
	case GID:
		return p.inGroup(s.Value)
	case Group:
		gid, err := gidByName.get(s.Value)
		if gid == "" {
			return false, err
		}
		return p.inGroup(gid)
	case Unit:
		unit, err := p.unit()
		return unit == s.Value, err
	case Path:
		b, err := p.binary()
		if err != nil {
			return false, err
		}
		return b.isAt(s.Value)
	case SHA256:
		hash, err := p.hash()
		return hash == s.Value, err
	case ContainerOwner, ContainerName, ContainerImage, ContainerLabel, ContainerDigest:
		return p.matchesContainer(s, set)
	}
	return false, nil
}

func (p *Process) inGroup(gid string) (bool, error) {
	if gid == decimal(p.peer.GID) {
		return true, nil
	}
	groups, err := p.groups()
	return slices.Contains(groups, gid), err
}

// readGroups returns the supplementary groups. They count only while the process is the user that connected: it could
// hand its connection to a child, and then run a set-user-ID program that takes another user's groups.
func readGroups(dir string, uid uint32) ([]string, error) {
	status, err := os.ReadFile(dir + "/status")
	if err != nil {
		return nil, &Error{ReasonNotVisible, err}
	}
	fields := map[string][]string{}
	for line := range strings.Lines(string(status)) {
		name, values, _ := strings.Cut(line, ":")
		fields[name] = strings.Fields(values)
	}
	uids := fields["Uid"] // real, effective, saved and file system
	if len(uids) < 3 || uids[1] != decimal(uid) || uids[2] != decimal(uid) {
		return nil, &Error{ReasonChangedUser, fmt.Errorf("the process connected as UID %d and now has %v", uid, uids)}
	}
	return fields["Groups"], nil
}

func decimal(id uint32) string { return strconv.FormatUint(uint64(id), 10) }
