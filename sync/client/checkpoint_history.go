package client

import (
	"maps"
	"slices"

	"github.com/chancery-project/chancery/internal/collect"
)

// maxLogs limits how many issuance logs are tracked.
const maxLogs = 100

// logs are the last checkpoints of issuance logs, by origin.
type logs map[string]*Checkpoint

// seen returns a snapshot of the known checkpoints. The response to a call that starts now must not be older. Responses
// to calls in progress may be, because they can arrive out of order.
func (c *Client) seen() logs {
	c.mu.Lock()
	defer c.mu.Unlock()
	known := make(logs, len(c.checkpoints))
	maps.Copy(known, c.checkpoints)
	return known
}

// seeCheckpoints records the latest checkpoint of each log. A checkpoint that contradicts an earlier one raises an
// alarm, because the log was rewritten or shows split views; the earlier one is kept as evidence.
//
// known is the snapshot that seen returned before the call to the server, and is updated. The first text is from the
// server's own log and must not be older than its entry in known. Those of other servers' logs may lag.
func (c *Client) seeCheckpoints(texts []string, known logs) {
	if len(texts) > maxLogs {
		c.alarm("malformed", "the server has too many issuance logs to track", "logs", len(texts), "kept", maxLogs)
		texts = texts[:maxLogs]
	}
	c.mu.Lock()
	defer c.mu.Unlock()
	for i, text := range texts {
		next, err := ParseCheckpoint(text)
		if err != nil {
			c.alarm("malformed", "cannot parse an issuance log checkpoint", "reason", err.Error())
			continue
		}
		last := c.checkpoints[next.Origin]
		if last == nil && len(c.checkpoints) >= maxLogs {
			c.alarm("malformed", "the server has too many issuance logs to track", "log", next.Origin, "kept", maxLogs)
			continue
		}
		before := known[next.Origin]
		if c.isContradicted(next, before, i == 0) || c.isContradicted(next, last, false) {
			continue
		}
		if before == nil || next.Size >= before.Size {
			known[next.Origin] = next
		}
		if last != nil && next.Size < last.Size { // arrived out of order
			continue
		}
		c.checkpoints = collect.Put(c.checkpoints, next.Origin, next)
	}
}

// isContradicted reports whether next contradicts seen, which may be nil, and raises an alarm if so. If later is set,
// next is known to be the later one, so a smaller size is a contradiction too.
func (c *Client) isContradicted(next, seen *Checkpoint, later bool) bool {
	if seen == nil {
		return false
	}
	kind, why := seen.Contradicts(next, later)
	if kind != "" {
		c.alarm(kind, "issuance log checkpoint contradicts an earlier one; verify the log with the earlier checkpoint",
			"log", next.Origin, "reason", why, "earlier", seen.Text, "later", next.Text)
	}
	return kind != ""
}

// alarm counts an inconsistency of the given kind and logs it as an error.
func (c *Client) alarm(kind, message string, args ...any) {
	c.config.Metrics.inconsistencies.WithLabelValues(kind).Inc()
	c.config.Logger.Error(message, args...)
}

// Checkpoints returns the latest signed checkpoint of each issuance log, sorted by origin. They are input for `chancery
// log verify --checkpoint`.
func (c *Client) Checkpoints() []string {
	c.mu.Lock()
	defer c.mu.Unlock()
	var out []string
	for _, k := range c.checkpoints {
		out = append(out, k.Text)
	}
	slices.Sort(out)
	return out
}
