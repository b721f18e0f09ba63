package drain

import (
	"errors"
	"fmt"
	"io/fs"
	"strconv"
	"strings"
)

// TCP states, as the kernel numbers them.
const closeWait, listen = 8, 10

// maxRetransmits is the number of unanswered retransmissions, which take about 6 s, after which a peer counts as gone.
// A peer that only reads slowly closes its window instead.
const maxRetransmits = 5

// queued describes a socket whose data the pod's removal would destroy, or returns "". It skips those of one port.
func queued(net fs.FS, skipped uint16) (string, error) {
	for _, name := range []string{"tcp", "tcp6"} {
		table, err := fs.ReadFile(net, name)
		if err != nil && (name == "tcp" || !errors.Is(err, fs.ErrNotExist)) {
			return "", fmt.Errorf("reading the pod's sockets: %w", err)
		}
		for line := range strings.Lines(string(table)) {
			// slot: address:port address:port state unacknowledged:unread timer:expiry retransmits
			fields := strings.Fields(strings.ReplaceAll(line, ":", " "))
			if len(fields) < 11 {
				continue
			}
			number := func(i int) uint64 {
				n, _ := strconv.ParseUint(fields[i], 16, 64) // 0 in the heading
				return n
			}
			local, remote, state, bytes := number(2), number(4), number(5), number(6)
			if state == closeWait { // the proxy has not read all that the application left behind
				bytes = max(bytes, number(7))
			}
			// A SYN or FIN counts as one byte.
			if bytes > 1 && state != listen && number(10) < maxRetransmits &&
				local != uint64(skipped) && remote != uint64(skipped) {
				return fmt.Sprintf("%d bytes between the ports %d and %d", bytes, local, remote), nil
			}
		}
	}
	return "", nil
}
