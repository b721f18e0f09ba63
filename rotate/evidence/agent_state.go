package evidence

import (
	"fmt"
	"slices"
)

// maxReports bounds the streams that are kept for one agent.
const maxReports = 8

// agentState is the part of an entry that describes an agent with a consumer table.
type agentState struct {
	identity    string
	origin      Origin
	isStandIn   bool     // it is the agent's second entry; see stand_in.go
	sharedTable bool     // at least two processes report under this agent ID
	reports     []report // one for each open stream, and the last of a closed one
}

// connected reports whether the agent has an open stream to this replica.
func (a *agentState) connected() bool {
	return slices.ContainsFunc(a.reports, func(x report) bool { return x.stream != nil })
}

// eachOpenReport visits the reports of an agent's open streams. A stand-in's would repeat them.
func (a *agentState) eachOpenReport(visit func(*report)) {
	for i := range a.reports {
		if x := &a.reports[i]; x.stream != nil && !a.isStandIn {
			visit(x)
		}
	}
}

// detectSharedTable reports whether a new report is the first sign that two processes share one table. An agent has one
// stream, so a newer stream supersedes an older one, which then stops reporting.
func (a *agentState) detectSharedTable(x *report) bool {
	isNewer := func(o report) bool { return o.stream != nil && o.stream != x.stream && o.opened > x.opened }
	if a.sharedTable || !slices.ContainsFunc(a.reports, isNewer) {
		return false
	}
	a.sharedTable = true
	return true
}

// addReport records a report. If two processes share one table, the worst of their reports applies.
func (a *agentState) addReport(x report) error {
	a.reports = slices.DeleteFunc(a.reports, func(o report) bool {
		switch {
		case o.stream == x.stream:
			return true
		case o.stream != nil:
			return false
		}
		// The report of a closed stream may be the other process's, whose certificates count until they expire.
		return !a.sharedTable || o.lastExpiry() <= uint32(x.at/1000)
	})
	// At the limit, a closed stream's report is merged into the new one, assuming the worst: the lower generation, and
	// certificates from any issuer.
	if len(a.reports) >= maxReports {
		i := slices.IndexFunc(a.reports, func(o report) bool { return o.stream == nil })
		if i < 0 {
			return fmt.Errorf("consumers: %d streams claim the same agent ID; each agent needs its own consumer table",
				len(a.reports)+1)
		}
		x.remainder = nil
		x.generation = min(x.generation, a.reports[i].generation)
		x.held = append(x.held, leaf{issuer: 0, until: a.reports[i].lastExpiry()})
		a.reports = slices.Delete(a.reports, i, i+1)
	}
	a.reports = append(a.reports, x)
	return nil
}
