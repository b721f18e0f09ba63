package process

import (
	"os"
	"os/user"
	"strconv"
)

// UserName names a Unix user as the audit log does: unix:NAME, or unix:uid-N for one without a name.
func UserName(uid uint32) string {
	n := strconv.FormatUint(uint64(uid), 10)
	if u, err := user.LookupId(n); err == nil {
		return "unix:" + u.Username
	}
	return "unix:uid-" + n
}

// OwnUser names the user of this process, who is the actor of a command that needs no server.
func OwnUser() string { return UserName(uint32(os.Getuid())) }
