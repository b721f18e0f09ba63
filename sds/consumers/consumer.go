package consumers

import (
	"slices"
	"time"

	"github.com/chancery-project/chancery/sds/socket"
)

// consumer is a row and its open streams.
type consumer struct {
	row
	streams map[*Stream]struct{}
	joined  time.Time // when its first stream opened

	verifier string // the program that it says it is; empty if unknown

	executable, path string    // for display; unknown after a restart until it reconnects
	exited           bool      // its process is known to be gone
	recent           time.Time // when it connected, left or was sent new roots; zero once settleTime has passed

	replaced  time.Time // when another writer last wrote its directory; see Wrote
	reloading time.Time // until when it may be reloading its program
	crlGap    crlGap
	farewell  farewell

	// These are for a volume whose pod asks for a signal.
	awaitsAck  bool // its writer has yet to say whether it signals the pod
	unsignaled bool // see AcknowledgeRequest.unsignaled
}

// holds reports whether any stream may still have a version of an SVID: the stream's last ACK was for that version, or
// it has acknowledged none yet. mu is held.
func (c *consumer) holds(name, version string) bool {
	for s := range c.streams {
		if v, sent := s.seen.SVIDs[name]; sent && (v == version || v == "") {
			return true
		}
	}
	return false
}

// giveUp drops the names that a stream unsubscribed from and no other stream uses. mu is held.
func (c *consumer) giveUp(before Observed) (changed bool) {
	contexts := len(c.Contexts)
	rejected := len(c.Rejected)
	c.Contexts = slices.DeleteFunc(c.Contexts, func(x trusts) bool {
		_, asked := before.Contexts[x.Name]
		return asked && !c.asks(x.Name)
	})
	c.Rejected = slices.DeleteFunc(c.Rejected, func(r rejection) bool {
		_, asked := before.Rejected[r.Name]
		return asked && !c.knows(r.Name)
	})
	return len(c.Contexts) != contexts || len(c.Rejected) != rejected
}

// reject records a NACK. mu is held.
func (c *consumer) reject(name, message string) (changed bool) {
	at := slices.IndexFunc(c.Rejected, func(r rejection) bool { return r.Name == name })
	if at < 0 && (len(c.Rejected) >= maxRejected || len(name) > maxName) { // the overflow shares one permanent entry
		name = ""
		at = slices.IndexFunc(c.Rejected, func(r rejection) bool { return r.Name == name })
	}
	if at < 0 {
		c.Rejected = append(c.Rejected, rejection{Name: name, Message: message})
		return true
	}
	r := &c.Rejected[at]
	changed = r.Message != message
	r.Message = message
	r.stray = time.Time{}
	return changed
}

// rejects reports whether any stream has an outstanding NACK for a name. mu is held.
func (c *consumer) rejects(name string) bool {
	for s := range c.streams {
		if _, is := s.seen.Rejected[name]; is {
			return true
		}
	}
	return false
}

// knows reports whether any stream has an SVID or validation context with this name. mu is held.
func (c *consumer) knows(name string) bool {
	for s := range c.streams {
		_, svid := s.seen.SVIDs[name]
		_, rejected := s.seen.Rejected[name]
		if svid || rejected {
			return true
		}
	}
	return c.asks(name)
}

// asks reports whether any stream subscribes to a validation context. mu is held.
func (c *consumer) asks(name string) bool {
	for s := range c.streams {
		if _, is := s.seen.Contexts[name]; is {
			return true
		}
	}
	return false
}

// trust sets a validation context's generation to the lowest that the consumer's streams have acknowledged. A stream
// without an ACK leaves the previous value. mu is held.
func (c *consumer) trust(name string, reported uint64) (changed bool) {
	at := slices.IndexFunc(c.Contexts, func(x trusts) bool { return x.Name == name })
	if at < 0 {
		if len(c.Contexts) >= maxContexts || len(name) > maxName {
			name = "" // the overflow shares one entry, which is never acknowledged
			if at = slices.IndexFunc(c.Contexts, func(x trusts) bool { return x.Name == name }); at >= 0 {
				return false
			}
		}
		c.Contexts = append(c.Contexts, trusts{Name: name})
		at = len(c.Contexts) - 1
		changed = true
	}
	x := &c.Contexts[at]
	x.stray = time.Time{}
	if reported > 0 && reported == x.Generation { // still the lowest, so the other streams need not be read
		return changed
	}
	lowest := uint64(0)
	found := false
	for s := range c.streams {
		if g := s.seen.Contexts[name]; g > 0 && (!found || g < lowest) {
			lowest = g
			found = true
		}
	}
	if found && x.Generation != lowest {
		x.Generation = lowest
		changed = true
	}
	return changed
}

// dropStray drops the contexts and NACKs that no stream has used for strayFor. mu is held.
func (c *consumer) dropStray(now time.Time) (changed bool) {
	n := len(c.Contexts) + len(c.Rejected)
	old := func(stray time.Time) bool { return !stray.IsZero() && now.Sub(stray) > strayFor }
	c.Contexts = slices.DeleteFunc(c.Contexts, func(x trusts) bool { return old(x.stray) })
	c.Rejected = slices.DeleteFunc(c.Rejected, func(r rejection) bool { return old(r.stray) && !c.knows(r.Name) })
	return len(c.Contexts)+len(c.Rejected) != n
}

// settle checks whether a disconnected consumer's process has exited, and ends its time as a recent one. It reports
// whether either has happened just now. mu is held.
func (c *consumer) settle(now time.Time) (exited, changed bool) {
	if c.exited {
		return false, false
	}
	c.exited = len(c.streams) == 0 && socket.Exited(c.PID, c.Start)
	changed = c.exited || (!c.recent.IsZero() && now.Sub(c.recent) > settleTime)
	if changed {
		c.recent = time.Time{}
	}
	return c.exited, changed
}
