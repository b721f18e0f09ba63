package evidence

import (
	"time"

	"golang.org/x/time/rate"

	"github.com/chancery-project/chancery/ca/document/wait"
	"github.com/chancery-project/chancery/ca/statusrecord"
	"github.com/chancery-project/chancery/health/delivered"
)

// scan is one pass over the entries, which builds the evidence for the status record. A consumer is behind if it has
// not reached the goal. It is settled if another replica lists it as behind, but it has since confirmed here that it
// reached the goal. The ledger's lock is held throughout.
type scan struct {
	rules    *classifier
	inFlight *InFlight
	dropLog  *rate.Sometimes // limits the log lines about expired agents
	now      time.Time

	target target
	out    scanResult
	sample []statusrecord.Laggard // descriptions of lagging consumers, from which fitToRecord picks the most useful
	// judged has the consumers that the previous process listed. The value is true if this process has newer evidence.
	judged   map[uint64]bool
	pins     *pinned
	programs census
	failed   newestFailure
	use      rootUse
	clients  bool // a workload gets its certificates without an agent
}

// run evaluates all consumers, and drops those that have expired or terminated.
func (s *scan) run() scanResult {
	c := s.rules
	s.out.Goal = c.phase.goal
	s.target = newTarget(c.phase.goal, c.config, s.now)
	s.judged = map[uint64]bool{}
	// Calls in progress come first: one that has finished by now has its entry in the shards.
	s.addUntracked()
	s.out.awaited = len(s.out.Behind)
	s.out.untracked = len(s.out.Behind) > 0
	inherits := c.previous.covers(&c.phase) && !c.previous.listed
	if inherits {
		for _, b := range c.previous.behind {
			s.judged[b.Consumer] = false
		}
	}
	s.pins = newPinned(&s.target, c.lockouts.expire(s.now))
	earliest := c.config.earliest(s.now).Unix()
	for i := range c.table.shards {
		s.scanShard(&c.table.shards[i], earliest)
	}
	s.sample = append(s.sample, s.pins.report(&s.out.Evidence, c.peers.lagging, s.judged)...)
	if inherits && !c.leavesUnknown(s.now) { // after the shards and the pins, which both update judged
		s.addInherited()
	}
	c.liveness.terminated.expire(s.now)
	fitToRecord(c, &s.out.Evidence, s.sample, &s.target, s.now)
	s.out.unsettled = len(c.peers.lagging) - len(s.out.Settled)
	s.out.Verifiers = s.programs.counts()
	s.out.Failure = s.failed.record()
	s.use.record(&s.out.Evidence)
	unknownClients := (!s.out.Lost.IsZero() || inherits) && !c.previous.onlyAgents
	if !s.clients && !unknownClients {
		s.out.Clients = statusrecord.NoClients
	}
	return s.out
}

// scanShard evaluates the consumers of one shard. earliest is Config.earliest in Unix seconds.
func (s *scan) scanShard(sh *shard, earliest int64) {
	sh.mu.Lock()
	defer sh.mu.Unlock()
	for consumer, e := range sh.all {
		s.checkNewAgent(consumer, e)
		e, v := s.rules.classify(consumer, e, s.target)
		if failures := failuresOf(e); s.rules.phase.since != 0 && len(failures) > 0 && !s.rules.exclusions.isExcluded(e) {
			s.failed.add(failures)
		}
		// An absent agent may be about to report to another replica, so this one must not settle it.
		lagsButExcluded := v.behind && (v.isExcluded() || v.reason == wait.Absent)
		switch {
		case v.reason == wait.Expired:
			certain := int64(v.lastExpiry) <= earliest // otherwise it counts again once the clock is corrected
			if certain || e.agent.connected() {
				s.dropExpired(sh, consumer, e)
			}
			continue
		case v.reason == wait.Gone:
			s.setAside(sh, consumer, e)
			continue
		case v.reason.Waits():
			s.out.addBehind(consumer, e, v, &s.target)
			s.addSample(consumer, e, v)
		case !lagsButExcluded: // another replica may know of a certificate beyond the exclusion
			s.addIfSettled(consumer, e)
			s.settleStandIns(e)
		}
		s.pins.add(e, v.lastExpiry)
		s.clients = s.clients || (!e.isAgent && !isCommand(e.client.caller))
		if s.rules.verifiesHere(consumer, e, v) {
			if v.reason != wait.Absent {
				s.programs.add(consumer, e)
			}
			s.use.add(s.rules, e, v, &s.target, s.now)
		}
		// Unless the consumer was decided here or has confirmed its state, the previous process's verdict applies.
		decidedHere := v.reason.Waits() || e.skipped || lagsButExcluded
		if _, inherited := s.judged[consumer]; inherited && (decidedHere || e.confirmedSince(s.rules.previous.start)) {
			s.judged[consumer] = true
		}
	}
}

// checkNewAgent stops assuming that an agent has the roots that came with its first SVID from this process. The agent
// may have older consumers if another replica lists it, or if some certificates have no entry.
func (s *scan) checkNewAgent(consumer uint64, e *entry) {
	if !e.isAgent || e.minGeneration == 0 {
		return
	}
	_, listed := s.rules.peers.lagging[consumer]
	if listed || s.now.Before(s.rules.previous.lastUnlisted(s.rules.table.overflow())) {
		e.minGeneration = 0
	}
}

// addSample describes a lagging consumer, if there is room. Those that need action have a separate limit.
func (s *scan) addSample(consumer uint64, e *entry, v verdict) {
	needsAction := v.why != ""
	if (needsAction && len(s.sample) < statusrecord.MaxBehind) || len(s.sample) < 10*statusrecord.MaxSample {
		s.sample = append(s.sample, describeLaggard(consumer, e, &s.target, v))
	}
}

// addIfSettled adds a consumer that has reached the goal to the settled ones, if another replica lists it and it has
// confirmed its state since.
func (s *scan) addIfSettled(consumer uint64, e *entry) {
	since, listed := s.rules.peers.lagging[consumer]
	if !listed {
		return
	}
	switch proved, ask := e.confirmedAfter(s.rules.peers.window.confirmAfter(e, since)); {
	case proved || e.skipped:
		s.out.Settled = append(s.out.Settled, consumer)
	case ask:
		s.out.needReports = true
		s.out.awaited++
	}
}

// settleStandIns settles the released stand-ins of an agent that has reached the goal. A stand-in is settled only by
// the report that released it.
func (s *scan) settleStandIns(e *entry) {
	for i := range e.agent.reports {
		if key := e.agent.reports[i].releasedKey; key != 0 {
			s.addIfSettled(key, &entry{isAgent: true, agent: agentState{reports: e.agent.reports[i : i+1]}})
		}
	}
}

// setAside handles a released consumer. It forgets an agent, which counts again when it reconnects. It keeps a client
// whose pod may still run, because that may not call for hours after its node returns.
func (s *scan) setAside(sh *shard, consumer uint64, e *entry) {
	s.judged[consumer] = true // so that it is not inherited from the previous process
	if e.isAgent || s.rules.liveness.terminated.releases(e) || s.rules.liveness.goneWithNode(e) {
		s.rules.table.forget(sh, consumer)
		return
	}
	e.reached = 0 // the previous process may have omitted it because of its node
}

// dropExpired removes a consumer whose certificates have all expired, and logs it if it is an agent that was lagging.
func (s *scan) dropExpired(sh *shard, consumer uint64, e *entry) {
	if e.agent.connected() {
		return
	}
	delete(sh.all, consumer)
	s.rules.table.count.Add(-1)
	if x, known := e.client.lastResponse(); known {
		s.rules.table.absent.put(clientHolder(new(delivered.Holder), e.client.renewer, x))
	}
	if (s.target.generation > 0 || len(s.target.leave) > 0) && e.isAgent {
		before := s.target
		before.now = 0
		if before.judge(e, false).behind {
			s.dropLog.Do(func() {
				s.rules.config.Logger.Info(
					"no longer waiting for an agent: it did not report before its last certificate from this server "+
						"expired", "agent", e.name)
			})
		}
	}
}
