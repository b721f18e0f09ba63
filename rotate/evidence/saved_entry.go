package evidence

import (
	"cmp"
	"slices"
	"time"

	"github.com/chancery-project/chancery/internal/collect"
)

// savedEntry, savedReport and savedLeaf are the stored forms of entry, report and leaf. Their field names are part of
// the format. saveEntry shows which field each one stores.
type savedEntry struct {
	Name                           string
	Agent, Twice                   bool
	Pod, Low, Last, Serial, Before uint64
	Answered, Proof, Sure          int64
	Keep                           uint32
	Given                          []savedLeaf
	Reports                        []savedReport `json:"Said"`
	Client                         *Client       `json:",omitempty"`
	Holder                         *Client       `json:",omitempty"` // only if it is not Client
	Latest                         *Leaf         `json:",omitempty"`
	Identity                       string        `json:",omitempty"`
	Origin                         Origin        `json:",omitzero"`
	Recovered, StandIn             bool          `json:",omitempty"`
}

type savedReport struct {
	Began, At int64
	Expiry    uint32 `json:"Ends"`
	Low       uint64
	Details   []detail `json:",omitempty"`
	Omitted   int      `json:",omitempty"`
	Groups    []group  `json:",omitempty"`
	Held      []savedLeaf

	// MigrationBundles and Keys are always written as true. A stored report without them is from an agent that is not
	// supported.
	MigrationBundles bool `json:"Kin"`
	Keys             bool
	// WithoutTable is only read. It marks an agent without a table, whose certificates last for up to Lifetime seconds
	// after At.
	WithoutTable bool   `json:"Blind,omitempty"`
	Lifetime     uint32 `json:"Life,omitempty"`
}

type savedLeaf struct {
	Issuer uint64
	Until  uint32
	At     int64
}

func saveLeaves(all []leaf) []savedLeaf {
	return collect.Map(all, func(x leaf) savedLeaf { return savedLeaf{x.issuer, x.until, x.at} })
}

func loadLeaves(all []savedLeaf) []leaf {
	return collect.Map(all, func(x savedLeaf) leaf { return leaf{x.Issuer, x.Until, x.At} })
}

// saveEntry returns the stored form of an entry. It leaves out the details of an agent that is connected or has
// reported within a minute, because that agent will send them again.
func saveEntry(e *entry, now time.Time) savedEntry {
	a := &e.agent
	c := &e.client
	s := savedEntry{
		Name: e.name, Agent: e.isAgent, Pod: e.pod, Low: e.minGeneration, Keep: e.keepUntil,
		Given: saveLeaves(e.issued), Recovered: e.recovered,
		Identity: a.identity, Origin: a.origin, StandIn: a.isStandIn, Twice: a.sharedTable,
		Client: c.renewer, Latest: c.latest, Last: c.lastGeneration, Serial: c.serial, Before: c.predecessor,
		Answered: c.respondedAt, Proof: c.confirmAfter, Sure: c.confirmedAt,
	}
	if c.caller != c.renewer {
		s.Holder = c.caller
	}
	for _, x := range a.reports {
		if x.stream != nil || now.UnixMilli()-x.at < time.Minute.Milliseconds() { // the agent is alive
			x.details, x.omitted = nil, x.omitted+len(x.details)
		}
		x = withProgramsHeld(x)
		s.Reports = append(s.Reports, savedReport{
			Began: x.opened, At: x.at, Expiry: x.expiry, Low: x.generation, Held: saveLeaves(x.held),
			Details: x.details, Omitted: x.omitted, Groups: x.groups, MigrationBundles: true, Keys: true,
		})
	}
	return s
}

// withProgramsHeld prepares a report for the snapshot, which does not store programs. An untested program becomes
// generation 0, and a stuck one a certificate from its issuer, so that a restarted server still waits.
func withProgramsHeld(x report) report {
	for _, p := range x.watched {
		if p.untested {
			x.generation = 0
		}
		if p.stuck {
			x.held = append(slices.Clip(x.held), leaf{issuer: p.issuer, until: x.expiry, at: x.at})
		}
	}
	return x
}

func (s *savedEntry) load() *entry {
	return &entry{
		name: s.Name, isAgent: s.Agent, pod: s.Pod, minGeneration: s.Low, keepUntil: s.Keep,
		issued: loadLeaves(s.Given), recovered: s.Recovered,
		agent: agentState{
			identity: s.Identity, origin: s.Origin, isStandIn: s.StandIn, sharedTable: s.Twice,
			reports: collect.Map(s.Reports, savedReport.load),
		},
		client: clientState{
			caller: cmp.Or(s.Holder, s.Client), renewer: s.Client, latest: s.Latest, lastGeneration: s.Last,
			serial: s.Serial, predecessor: s.Before, respondedAt: s.Answered, confirmAfter: s.Proof, confirmedAt: s.Sure,
		},
	}
}

// load converts a stored report. The report of an unsupported agent acknowledges nothing. Until the agent reports
// again, or its certificates expire, it may have any roots and a certificate of any issuer.
func (s savedReport) load() report {
	x := report{
		opened: s.Began, at: s.At, expiry: s.Expiry, generation: s.Low, held: loadLeaves(s.Held),
		details: s.Details, omitted: s.Omitted, groups: s.Groups,
	}
	if x.groups == nil {
		x.groups = unknownProgram
	}
	if s.WithoutTable {
		x.expiry = uint32(s.At/1000) + s.Lifetime
	}
	if s.WithoutTable || !s.MigrationBundles || !s.Keys {
		x.generation = 0
		x.held = append(x.held, leaf{issuer: 0, until: x.lastExpiry(), at: x.at})
	}
	return x
}
