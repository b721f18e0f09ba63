package status

import (
	"fmt"
	"time"

	"github.com/chancery-project/chancery/api/adminv1"
	"github.com/chancery-project/chancery/health"
	"github.com/chancery-project/chancery/internal/rpc"
)

// Parent is the CA that a downstream server follows. Its JSON is part of the output of `chancery status`.
type Parent struct {
	Server      string    `json:"server"`
	Cluster     string    `json:"cluster,omitempty"`    // this cluster's name there
	Connected   *bool     `json:"connected,omitempty"`  // nil if the leader, which has the stream, did not answer
	LastContact time.Time `json:"lastContact,omitzero"` // when the leader last received the parent's state
}

// mergeParent adds a replica's answer to what is known of the parent. Both may be nil. The leader's answer replaces any
// other, because only the leader has a stream to the parent.
func mergeParent(known *Parent, c *adminv1.ParentConnection) *Parent {
	if c == nil || (known != nil && !c.GetLeader()) {
		return known
	}
	p := &Parent{Server: c.GetServer(), Cluster: c.GetCluster()}
	if c.GetLeader() {
		p.Connected = new(c.GetConnected())
		p.LastContact = rpc.Time(c.GetLastContact())
	}
	return p
}

// Summary describes the parent and the connection in one line.
func (p *Parent) Summary(now time.Time) string {
	line := p.Server
	if p.Cluster != "" {
		line += ", as cluster " + p.Cluster
	}
	switch {
	case p.Connected == nil:
		return line + "; connection unknown, because the leader did not answer"
	case *p.Connected:
		line += "; connected"
	default:
		line += "; NOT CONNECTED"
	}
	if p.LastContact.IsZero() {
		return line
	}
	return fmt.Sprintf("%s, last update %s ago", line, health.Span(max(0, now.Sub(p.LastContact)).Truncate(time.Second)))
}
