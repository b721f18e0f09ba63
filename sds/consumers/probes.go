package consumers

import (
	"github.com/chancery-project/chancery/api/syncwire"
	"github.com/chancery-project/chancery/internal/text"
)

// probeResults holds, for each declaration, why its probes prove nothing, or "" if they pass.
type probeResults map[Listeners]string

// assurance returns what shows that a consumer uses the roots that it was sent.
func (results probeResults) assurance(c *consumer) string {
	// Use the result of the writer's own probes. A consumer that names no identity for its files may have probes from
	// its registration or pod.
	unproven, probed := results[Listeners{c.PodUID, c.dir.Identity, c.dir.Probes}]
	for i := 0; c.dir.Identity == "" && !probed && i < len(c.SVIDs); i++ {
		unproven, probed = results[Listeners{c.PodUID, pathOf(c.SVIDs[i].Name), ""}]
	}
	failsProbe, _ := syncwire.OldRoots(unproven)
	_, unread := syncwire.OldRoots(c.dir.Unconfirmed)
	switch {
	case unread && !failsProbe: // a probe tests only the program's listener
		return syncwire.Delivered + ": " + c.dir.Unconfirmed
	case probed && unproven == "":
		return syncwire.ProvenWithControl
	case probed: // whoever declared the probe doubts the acknowledgment
		return syncwire.Delivered + ": " + text.Clip(unproven, maxMessage)
	case c.usesSDS():
		return syncwire.AcknowledgedByProxy
	case c.awaitsAck || (c.dir.Identity != "" && c.dir.Unconfirmed == ""):
		return syncwire.Acknowledged
	case c.dir.Unconfirmed != "":
		return syncwire.Delivered + ": " + c.dir.Unconfirmed
	}
	return syncwire.Delivered
}
