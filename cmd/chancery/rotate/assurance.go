package rotate

import (
	"context"
	"fmt"
	"slices"
	"strings"

	"github.com/chancery-project/chancery/api/adminv1"
)

// This file reports how sure the servers are that consumers (the proxies and programs that use SVIDs) load new roots. A
// consumer is proven ("tested" in the text) if a probe shows it, acknowledged ("confirmed") if it has confirmed the
// update, and otherwise only delivered ("unconfirmed").

// maxDelivered is how many unconfirmed consumers the text names.
const maxDelivered = 10

// assuranceJSON counts the consumers by what shows that they use new roots.
type assuranceJSON struct {
	// OwnIDOnly counts the consumers in Delivered whose probes work, but prove nothing about a planned migration.
	OwnIDOnly uint64 `json:"ownIdOnly,omitempty"`

	Proven       uint64        `json:"proven"`
	Acknowledged uint64        `json:"acknowledged"`
	Delivered    uint64        `json:"delivered"`
	DeliveredTo  []laggardJSON `json:"deliveredTo"`       // some of the consumers in Delivered
	Errors       []string      `json:"errors,omitempty"`  // why the counts are incomplete
	RootUse      *rootUseJSON  `json:"rootUse,omitempty"` // of all replicas; nil if none has counted
}

// rootUseJSON counts the consumers that may lack the current roots (Unverified), and those among them that are known to
// keep old roots (Stale). UnknownReplicas are the replicas whose consumers are not counted.
type rootUseJSON struct {
	Unverified      uint64   `json:"unverified"`
	Stale           uint64   `json:"stale"`
	UnknownReplicas []string `json:"unknownReplicas,omitempty"`
}

// fetchAssurance adds up the counts of all replicas that the address reaches.
func (c *Caller) fetchAssurance(ctx context.Context) *assuranceJSON {
	all := c.list(ctx, &adminv1.ListLaggingRequest{Assurance: true})
	listed := all.json(0)
	a := &assuranceJSON{Delivered: uint64(len(listed.Consumers)) + listed.Unlisted, DeliveredTo: listed.Consumers}
	for _, x := range all.answers {
		a.Proven += x.GetAssurance().GetProven()
		a.Acknowledged += x.GetAssurance().GetAcknowledged()
		if u := x.GetAssurance().GetRootUse(); u != nil {
			a.RootUse = &rootUseJSON{u.GetUnverified(), u.GetStale(), u.GetUnknownReplicas()}
		}
	}
	a.Errors = all.errors
	if a.Errors == nil && !all.AllAnswered {
		a.Errors = []string{"the command did not reach every replica"}
	}
	return a
}

// lastRootRotation returns the index in Past of the last root rotation or migration, or -1 if one is in progress.
func lastRootRotation(s *statusJSON) int {
	if changesRoot(s) {
		return -1
	}
	return slices.IndexFunc(s.Past, func(x rotationJSON) bool { return x.Kind == "root" })
}

// unverified returns the line that follows a finished root rotation or migration x: how many consumers may lack the
// current roots.
func (a *assuranceJSON) unverified(x *rotationJSON) (l lines) {
	u := a.RootUse
	if u == nil {
		return lines{"    Consumers that may lack the current roots: unknown, because no replica reported them."}
	}
	count := fmt.Sprint(u.Unverified)
	if u.Stale > 0 {
		count += fmt.Sprintf(", including %d known to keep old roots (see `chancery status`)", u.Stale)
	}
	if len(u.UnknownReplicas) > 0 {
		count += ", and an unknown number at replica " + strings.Join(u.UnknownReplicas, ", ")
	}
	// An override may have left consumers behind, and replicas stop counting an offline one whose root is gone.
	if len(x.Overrides) > 0 {
		count += ", and any that it left behind and that are offline"
	}
	l.add("    Consumers that may lack the current roots: %s.", count)
	return l
}

// lines returns the three counts, and names up to most of the unconfirmed consumers.
func (a *assuranceJSON) lines(most int) (l lines) {
	l.add("Consumers: %d tested, %d confirmed, %d unconfirmed.", a.Proven, a.Acknowledged, a.Delivered)
	shown := a.DeliveredTo[:min(len(a.DeliveredTo), most)]
	for _, x := range shown {
		l.add("    - %s", x)
	}
	if a.OwnIDOnly > 0 {
		l.add("    - %d with a probe, which does not show that a listener admits its clients' new IDs", a.OwnIDOnly)
	}
	if more := a.Delivered - a.OwnIDOnly - uint64(len(shown)); more > 0 {
		l.add("    - and %d more; `-o json` lists up to 1,000 from each replica", more)
	}
	if a.Delivered > 0 && most == maxDelivered { // not in a brief plan
		l.add("    One of these that does not load new roots may reject its peers; see docs/operate/rotation.md#probes.")
	}
	for _, err := range a.Errors {
		l.add("    These counts may be too low: %s", err)
	}
	return l
}
