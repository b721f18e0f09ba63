package evidence

import (
	"bytes"
	"fmt"
	"strings"
	"time"

	"google.golang.org/protobuf/types/known/timestamppb"

	"github.com/chancery-project/chancery/api/chanceryv1"
	"github.com/chancery-project/chancery/ca"
	"github.com/chancery-project/chancery/internal/text"
)

// This file validates the reports in which agents describe their consumers. A consumer is one of an agent's clients,
// such as a proxy. An agent's table is its own record of its consumers, and the agent ID identifies that table.

// Limits on an agent's report.
const (
	AgentID    = 16  // length of an agent ID, in bytes
	maxHeld    = 32  // issuers in a report
	maxIssuer  = 64  // bytes of an issuer's key ID
	maxLagging = 5   // lagging consumers in a report
	maxName    = 200 // bytes of a name
	maxWhy     = 300 // bytes of a reason
	maxDetails = 500 // consumers that a report describes
	maxID      = 64  // bytes of a consumer's ID
)

// Check validates an agent's report, which may be nil.
func Check(m *chanceryv1.ConsumersState, now time.Time) error {
	if m == nil {
		return nil
	}
	if n := len(m.GetAgent()); n != AgentID {
		return fmt.Errorf("consumers: agent ID is %d bytes long; expected %d", n, AgentID)
	}
	hasStandIn := len(m.GetStandIn()) > 0 || m.GetUnrecorded() > 0
	if id := m.GetStandIn(); hasStandIn && (len(id) != AgentID || bytes.Equal(id, m.GetAgent())) {
		return fmt.Errorf("consumers: the stand-in ID must be %d bytes long, and differ from the agent ID", AgentID)
	}
	if n := len(m.GetHeld()); n > maxHeld {
		return fmt.Errorf("consumers: %d issuers reported; the limit is %d", n, maxHeld)
	}
	if n := len(m.GetLagging()); n > maxLagging {
		return fmt.Errorf("consumers: %d lagging consumers reported; the limit is %d", n, maxLagging)
	}
	limit := now.Add(ca.LeafTTLLimit + time.Hour)
	invalid := func(t *timestamppb.Timestamp) bool {
		return t.CheckValid() != nil || t.AsTime().After(limit) || t.GetSeconds() < 0
	}
	if t := m.GetUntil(); t != nil && invalid(t) {
		return fmt.Errorf("consumers: invalid latest SVID expiry %v; no SVID from this server expires after %s",
			t, text.Time(limit))
	}
	for _, h := range m.GetHeld() {
		if n := len(h.GetIssuer()); n == 0 || n > maxIssuer {
			return fmt.Errorf("consumers: issuer key ID is %d bytes long; expected 1 to %d", n, maxIssuer)
		}
		if t := h.GetUntil(); t == nil || invalid(t) {
			return fmt.Errorf(
				"consumers: SVIDs of issuer %x have invalid expiry %v; no SVID from this server expires after %s",
				h.GetIssuer(), t, text.Time(limit))
		}
	}
	for _, x := range m.GetLagging() {
		if len(x.GetName()) > maxName || len(x.GetWhy()) > maxWhy {
			return fmt.Errorf(
				"consumers: lagging consumer has a name of %d bytes and a reason of %d bytes; the limits are %d and "+
					"%d", len(x.GetName()), len(x.GetWhy()), maxName, maxWhy)
		}
	}
	if n := len(m.GetDetails()); n > maxDetails {
		return fmt.Errorf("consumers: %d consumers described; the limit is %d", n, maxDetails)
	}
	return nil
}

// roundUp converts an expiry that has passed Check to whole seconds.
func roundUp(t *timestamppb.Timestamp) uint32 {
	seconds := uint32(max(0, t.GetSeconds()))
	if t.GetNanos() > 0 {
		seconds++
	}
	return seconds
}

// shorten bounds text from the network to limit bytes, including the ellipsis.
func shorten(s string, limit int) string { return text.Shorten(s, limit-len("...")) }

// shortenCopy is shorten for text that is kept: the result does not pin the memory of a longer s.
func shortenCopy(s string, limit int) string {
	if len(s) <= limit {
		return s
	}
	return strings.Clone(shorten(s, limit))
}
