package ads

import (
	"strings"
	"time"

	listenerv3 "github.com/envoyproxy/go-control-plane/envoy/config/listener/v3"

	"github.com/chancery-project/chancery/internal/collect"
	"github.com/chancery-project/chancery/internal/text"
)

// Envoy drains the connections of a filter chain that changes in any byte, even in its name. If a listener changes in
// more than its chains and their matcher, Envoy drains all of them. So the listeners for the same inputs stay the same
// from one release to the next, which a test checks against a golden file.

// listenerMark starts the version of each listener. A release that does drain connections appends a segment to it, so
// that announceDrain notices. It must stay otherwise, or each running proxy would be sent its listeners again.
const listenerMark = "2/h/3/4/"

// drainTime is Envoy's default for how long the connections of a changed listener may stay open.
const drainTime = 10 * time.Minute

// markListeners adds listenerMark to the versions of a proxy's listeners.
func (r *resources) markListeners() {
	for _, l := range r.listeners {
		l.Version = listenerMark + l.Version
	}
}

// announceDrain says when connections close, if a proxy that has just connected has listeners with another mark and
// other contents. The agent knows only the versions of those, and so not which of their chains change.
func (s *stream) announceDrain(listeners []*resource) {
	changed := collect.Filter(listeners, func(r *resource) bool {
		// A version is the mark, which ends with a slash, followed by the digest of the contents.
		had := s.listeners.initial[r.Name]
		at := strings.LastIndexByte(had, '/') + 1
		return had != "" && had[:at] != listenerMark && listenerMark+had[at:] != r.Version
	})
	if len(changed) > 0 {
		s.closesAt = time.Now().Add(drainTime)
		s.logger.Warn("a running proxy gets changed listeners, as after an upgrade; the connections that use a "+
			"changed part close when its drain time ends", "workload", s.name(), "listener", changed[0].Name,
			"closesAt", text.Time(s.closesAt))
	}
}

// formerSockets is set for a proxy that opened its listening sockets under release 0.9.0. For other socket options,
// Envoy would replace those sockets, and the kernel would reset the connections that wait in their queues. So such a
// proxy keeps its options until it restarts.
type formerSockets bool

// formerSocketsMark follows the digest in the versions of such a proxy's listeners, for a restarted agent.
const formerSocketsMark = answeredMark + "s"

// restore reads the value from the versions of a running proxy's listeners.
func (f *formerSockets) restore(versions map[string]string) {
	for _, version := range versions {
		if !strings.HasPrefix(version, listenerMark) || strings.Contains(version, formerSocketsMark) {
			*f = true
		}
	}
}

// keepIn gives the listeners the former options.
func (f formerSockets) keepIn(r *resources) {
	if !f {
		return
	}
	r.editListeners(func(l *listenerv3.Listener) {
		if l.Name == captureListener {
			l.SocketOptions = nil
		} else if l.SocketOptions != nil {
			l.SocketOptions = formerOptions()
		}
	})
	for _, l := range r.listeners {
		l.Version += formerSocketsMark
	}
}
