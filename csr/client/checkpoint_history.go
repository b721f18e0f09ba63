package client

import (
	"maps"
	"slices"
)

// maxLogs bounds how many issuance logs are kept in mind.
const maxLogs = 100

// logs are the last checkpoints of issuance logs, by origin.
type logs map[string]*Checkpoint

// seen returns what is known of logs now. What the server says in answer to a call that starts now may not be older;
// answers to calls that are under way may, for they overtake each other.
func (c *Client) seen() logs {
	c.mu.Lock()
	defer c.mu.Unlock()
	known := maps.Clone(c.checkpoints)
	if known == nil {
		known = make(logs)
	}
	return known
}

// seeCheckpoints keeps the last checkpoint of each log and raises the alarm if one contradicts what was seen before:
// then the log was rewritten, or shows different faces (decision D21). The one before is kept as evidence. known is
// what had been seen before the server spoke, and is brought up to date. The first is of the log of the server that speaks: that one
// may not be older than known. Of other servers' logs it knows what they told it some time ago.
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
		if c.isContradicted(next, known[next.Origin], last, i == 0) {
			continue
		}
		if k := known[next.Origin]; k == nil || next.Size >= k.Size {
			known[next.Origin] = next
		}
		if last != nil && next.Size < last.Size { // overtaken
			continue
		}
		if c.checkpoints == nil {
			c.checkpoints = make(logs)
		}
		c.checkpoints[next.Origin] = next
	}
}

// isContradicted reports, with an alarm, whether a checkpoint contradicts one that came before it, or one that came
// meanwhile. Of the server's own log none is older than what came before.
func (c *Client) isContradicted(next, before, meanwhile *Checkpoint, own bool) bool {
	for _, o := range []struct {
		*Checkpoint
		before bool
	}{{before, own}, {meanwhile, false}} {
		if o.Checkpoint == nil {
			continue
		}
		if kind, why := o.Contradicts(next, o.before); kind != "" {
			c.alarm(kind,
				"issuance log checkpoint contradicts an earlier one; verify the log with the earlier checkpoint",
				"log", next.Origin,
				"reason", why, "earlier", o.Text, "later", next.Text)
			return true
		}
	}
	return false
}

func (c *Client) alarm(kind, message string, args ...any) {
	c.config.Metrics.inconsistencies.WithLabelValues(kind).Inc()
	c.config.Logger.Error(message, args...)
}

// Checkpoints returns the last checkpoint of each issuance log, as signed, in the order of their origins. They are what
// `chancery log verify --checkpoint` can hold a log against.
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
