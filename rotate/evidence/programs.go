package evidence

import (
	"cmp"
	"slices"
	"time"

	"github.com/chancery-project/chancery/ca/statusrecord"
	"github.com/chancery-project/chancery/trust/verifiers"
)

// Programs answers questions about the programs behind this replica's consumers: which fail, which algorithms they
// accept, and what shows that they use new roots. Its answers may be newer than the replica's status record. Its
// methods are safe for concurrent use.
type Programs struct {
	config *Config
	table  *table
	lock   classifierLock
}

// Failures returns the failing programs of the connected agents, in the order of their descriptions.
func (p *Programs) Failures() (all []Failure) {
	p.table.each(func(_ uint64, e *entry) { all = append(all, failuresOf(e)...) })
	slices.SortFunc(all, func(a, b Failure) int { return cmp.Compare(a.String(), b.String()) })
	return all
}

// Untested describes the programs that have not accepted the newest roots, but do not count as failing yet.
func (p *Programs) Untested() (all []string) {
	p.table.each(func(_ uint64, e *entry) {
		for _, f := range programsIn(e, func(x program) bool { return x.untested && x.failure == "" }) {
			all = append(all, f.String())
		}
	})
	slices.Sort(all)
	return all
}

// OneDomain returns up to limit connected consumers that ask for the validation context spiffe://TRUST_DOMAIN. Each
// would hold a migration until it is corrected.
func (p *Programs) OneDomain(limit int) (all []Laggard) {
	p.table.each(func(consumer uint64, e *entry) {
		for i := 0; i < len(e.agent.reports) && !e.agent.isStandIn; i++ {
			x := &e.agent.reports[i]
			for _, d := range x.details {
				if d.oneDomain && x.stream != nil && len(all) < limit {
					agentRow := locate(e, Laggard{Consumer: consumer, Name: e.displayName(), Connected: true})
					all = append(all, needingAllRoots(rowOf(x, d, agentRow)))
				}
			}
		}
	})
	return all
}

// Verifiers counts this replica's consumers by program now. Its status record may be some seconds older.
func (p *Programs) Verifiers(now time.Time) []statusrecord.VerifierCount {
	var found census
	c, unlock := p.lock()
	defer unlock()
	c.eachVerifier(now, func(consumer uint64, e *entry, _ verdict) { found.add(consumer, e) })
	return found.counts()
}

// Unfit returns up to limit consumers that are not known to accept some features, and counts the others.
func (p *Programs) Unfit(needs verifiers.Features, now time.Time, limit int) (all []Laggard, omitted int) {
	c, unlock := p.lock()
	defer unlock()
	c.eachVerifier(now, func(consumer uint64, e *entry, v verdict) {
		entryRow := locate(e, Laggard{
			Consumer: consumer, Name: e.displayName(), Until: time.Unix(int64(v.lastExpiry), 0),
			Connected: e.agent.connected(),
		})
		add := func(verifier, process, pod string) {
			program := verifiers.Parse(verifier)
			one := entryRow
			d := program.Check(needs)
			if d.OK() {
				return
			} else if len(all) >= limit {
				omitted++
				return
			}
			one.Process = process
			one.Why = program.String() + " " + d.String()
			if pod != "" {
				one.Pod = pod
				one.PodKey = 0
			}
			all = append(all, one)
		}
		if !e.isAgent {
			add(e.client.caller.verifier(), "", "")
		}
		for i := range e.agent.reports {
			e.agent.reports[i].eachProgram(add)
		}
	})
	return all, omitted
}
