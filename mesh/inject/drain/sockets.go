package drain

import (
	"cmp"
	"errors"
	"fmt"
	"io/fs"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/chancery-project/chancery/mesh/capture"
)

// TCP states, as the kernel numbers them.
const established, closeWait, listen = 1, 8, 10

// A peer counts as gone after maxUnanswered retransmissions or probes, which take about maxSilence. A peer that only
// reads slowly closes its window, and answers the probes. They become rare while the window stays closed, so
// minUnanswered suffice if maxSilence has passed. One could have been lost.
const (
	minUnanswered, maxUnanswered = 2, 5
	maxSilence                   = 6 * time.Second
)

// endpoint is one end of a connection. The address is in the kernel's notation.
type endpoint struct {
	address string
	port    uint64
}

type connection struct{ local, remote endpoint }

// socket is a row of the kernel's tables.
type socket struct {
	connection
	state uint64
	// bytes counts the queued data that the pod's removal would destroy. A SYN or FIN counts as one.
	bytes uint64
	// unanswered counts the retransmissions or probes since the peer's last acknowledgment.
	unanswered uint64
}

func (s socket) String() string {
	return fmt.Sprintf("%d bytes between the ports %d and %d", s.bytes, s.local.port, s.remote.port)
}

// readSockets lists the pod's sockets, except those of one port.
func readSockets(net fs.FS, skipped uint16) (all []socket, _ error) {
	for _, name := range []string{"tcp", "tcp6"} {
		table, err := fs.ReadFile(net, name)
		if err != nil && (name == "tcp" || !errors.Is(err, fs.ErrNotExist)) {
			return nil, fmt.Errorf("reading the pod's sockets: %w", err)
		}
		for line := range strings.Lines(string(table)) {
			// slot: address:port address:port state unacknowledged:unread timer:expiry retransmits user probes
			fields := strings.Fields(strings.ReplaceAll(line, ":", " "))
			if len(fields) < 13 {
				continue
			}
			number := func(i, base int) uint64 {
				n, _ := strconv.ParseUint(fields[i], base, 64) // 0 in the heading
				return n
			}
			end := func(i int) endpoint { // an IPv6 socket can have an IPv4 connection
				return endpoint{strings.TrimPrefix(fields[i], "0000000000000000FFFF0000"), number(i+1, 16)}
			}
			s := socket{connection{end(1), end(3)}, number(5, 16), number(6, 16), max(number(10, 16), number(12, 10))}
			if s.state == closeWait { // the proxy has not read all that the application left behind
				s.bytes = max(s.bytes, number(7, 16))
			}
			if s.local.port != uint64(skipped) && s.remote.port != uint64(skipped) {
				all = append(all, s)
			}
		}
	}
	return all, nil
}

// watch follows the pod's sockets.
type watch struct {
	net     fs.FS
	skipped uint16                   // the port whose sockets are ignored
	silent  map[connection]time.Time // since when a peer has not answered
}

// summary describes one socket of each kind, if there is any.
type summary struct {
	gone      string // its peer is gone
	toPeer    string // it has data for another peer
	withinPod string // it has data between the application and the proxy
	// inbound is set if a client that is not gone has a connection open. It may have closed only its HTTP/2 window.
	inbound bool
}

// read summarizes the pod's connections, and records since when each peer has been silent.
func (w *watch) read(now time.Time) (sum summary, _ error) {
	all, err := readSockets(w.net, w.skipped)
	all = slices.DeleteFunc(all, func(s socket) bool { return s.state == listen })
	locals := map[endpoint]bool{}
	remotes := map[endpoint]bool{}
	silent := map[connection]time.Time{}
	for _, s := range all {
		locals[s.local] = true
		remotes[s.remote] = true
		if s.unanswered > 0 {
			silent[s.connection] = cmp.Or(w.silent[s.connection], now)
		}
	}
	w.silent = silent
	for _, s := range all {
		switch {
		case s.unanswered >= maxUnanswered, s.unanswered >= minUnanswered && now.Sub(silent[s.connection]) >= maxSilence:
			sum.gone = s.String()
		case locals[s.remote] || remotes[s.local]: // redirection changes one end of a captured connection
			if s.bytes > 1 { // a single byte may be just a SYN or FIN
				sum.withinPod = s.String()
			}
		case s.bytes > 1:
			sum.toPeer = s.String()
		case s.state == established && s.local.port == capture.InboundPort:
			sum.inbound = true
		}
	}
	return sum, err
}

// pending describes some data that is worth waiting for, or returns "". Buffered describes data in the proxy.
//
// Nothing shows for which peer the data in the proxy, or on its way there, is meant. It counts as that of a peer that
// is gone, unless another peer may be waiting for it.
func (s summary) pending(buffered string) string {
	if s.gone != "" && !s.inbound {
		return s.toPeer
	}
	return cmp.Or(s.toPeer, buffered, s.withinPod)
}
