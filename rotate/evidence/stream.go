package evidence

import (
	"cmp"
	"slices"
	"strings"
	"time"

	"github.com/chancery-project/chancery/api/chanceryv1"
	"github.com/chancery-project/chancery/api/syncwire"
	"github.com/chancery-project/chancery/ca/statusrecord"
	"github.com/chancery-project/chancery/health/delivered"
)

// Stream receives an agent's reports about its consumers. It is not safe for concurrent use.
type Stream struct {
	config *Config
	table  *table
	conn   connection

	key                uint64  // consumer ID of the entry that has its report; 0 before the first report and after Close
	journaledWorkloads bool    // the journal has a report that lists workloads; see recordPresent
	standInStream      *Stream // a copy that reports to the stand-in; nil until the agent needs one
}

// InPod records the agent's pod, given as in Client.Pod.
func (s *Stream) InPod(pod []byte) { s.conn.pod = string(pod) }

// From records where the agent runs.
func (s *Stream) From(o Origin) { s.conn.origin = o }

// Report replaces the agent's report. It must have passed Check. A nil report changes nothing: a caller without a
// consumer table requests its certificates without an agent ID, and so counts as a client.
func (s *Stream) Report(m *chanceryv1.ConsumersState) error {
	if m == nil {
		return nil
	}
	key := Agent(s.config.canonicalID(s.conn.identity), m.GetAgent())
	err := s.apply(key, key, s.conn.origin.AgentName(s.conn.identity)+" at "+s.conn.remote, m)
	if err != nil || len(m.GetStandIn()) == 0 {
		return err
	}
	return s.followStandIn(key, m)
}

// apply stores a report in the entry with the given key: the agent's own, whose key is agent, or its stand-in. If the
// ledger is full, it records only when the report's certificates expire.
func (s *Stream) apply(key, agent uint64, name string, m *chanceryv1.ConsumersState) error {
	if s.key != 0 && s.key != key { // the agent lost its table; its earlier report stays in effect
		s.Close() // locks a shard, so it must precede the lock below
	}
	x := newReport(&s.conn, agent, m, time.Now())
	standInKey := s.standInKey(m)
	if tableComplete := m.GetUnrecorded() == 0; tableComplete {
		x.releasedKey = standInKey
	}

	sh := s.table.shard(key)
	sh.mu.Lock()
	defer sh.mu.Unlock()
	e := sh.all[key]
	if e == nil {
		e = s.table.add(sh, key, name)
	}
	if e == nil {
		raiseExpiry(&s.table.overflowExpiry, time.Unix(int64(x.lastExpiry()), 0))
		return nil
	}
	s.describeAgent(e, name, key == standInKey)
	completeReport(e, &x, m)
	if err := s.addAndFlagFailures(e, x); err != nil {
		return err
	}
	if !e.agent.isStandIn {
		s.recordPresent(&x) // before s.key is set, because it recognizes a stream's first report by a key of 0
	}
	s.key = key
	e.issued = slices.DeleteFunc(e.issued, x.covers)
	s.table.changes.touch()
	return nil
}

// describeAgent records in an entry who the stream's agent is, and where it runs.
func (s *Stream) describeAgent(e *entry, name string, isStandIn bool) {
	e.isAgent = true
	e.agent.isStandIn = isStandIn
	e.agent.identity = s.conn.identity
	e.agent.origin = s.conn.origin
	e.setPod([]byte(s.conn.pod))
	e.name = shorten(name, statusrecord.MaxName)
}

// completeReport sets the parts of a new report that depend on its entry. It must follow describeAgent, whose fields it
// reads, and precede addReport, which drops earlier reports and stores a copy of x.
func completeReport(e *entry, x *report, m *chanceryv1.ConsumersState) {
	if e.agent.isStandIn {
		x.watched = nil // the agent's own entry has them
	}
	// These three set different fields, so their order does not matter.
	x.keepStarts(e.agent.reports)
	x.noteRenewal(e.agent.reports)
	tallyRootUse(e, x, m)
}

// tallyRootUse counts the consumers of an agent's report, including those that the ledger does not keep by name.
func tallyRootUse(e *entry, x *report, m *chanceryv1.ConsumersState) {
	x.unverified = m.GetOmitted()
	if len(m.GetDetails()) == 0 {
		x.unverified = m.GetConsumers()
	}
	for _, c := range m.GetDetails() {
		if !isVerified(c) {
			x.unverified++
		}
		switch known, guessed := syncwire.OldRoots(strings.TrimPrefix(c.GetAssurance(), syncwire.Delivered+": ")); {
		case guessed:
			x.unread = cmp.Or(x.unread, new(statusrecord.Tally))
			x.unread.Add(1, e.tallyName(c.GetName()))
		case known:
			x.stale = cmp.Or(x.stale, new(statusrecord.Tally))
			x.stale.Add(1, e.tallyName(c.GetName()))
		}
	}
}

// addAndFlagFailures adds a report to its entry. It sets changeFlags.failing if that changes the number of failing
// programs, or whether any consumer is stale or unread.
func (s *Stream) addAndFlagFailures(e *entry, x report) error {
	wasStale := slices.ContainsFunc(e.agent.reports, func(o report) bool { return o.stale != nil })
	wasUnread := slices.ContainsFunc(e.agent.reports, func(o report) bool { return o.unread != nil })
	failures := len(failuresOf(e))
	if e.agent.detectSharedTable(&x) {
		s.config.Logger.Warn("two agents share one consumer table, as happens with a copied disk; each needs its own",
			"agent", e.name)
	}
	if err := e.agent.addReport(x); err != nil {
		return err
	}
	rootUseChanged := wasStale != (x.stale != nil) || wasUnread != (x.unread != nil)
	if len(failuresOf(e)) != failures || rootUseChanged {
		s.table.changes.failing.Store(true)
	}
	return nil
}

// Close closes the stream. That alone releases no consumer: the last report stays in effect until its last certificate
// expires, or the agent opens another stream.
func (s *Stream) Close() {
	if s.standInStream != nil {
		s.standInStream.Close()
	}
	if s.key == 0 {
		return
	}
	sh := s.table.shard(s.key)
	sh.mu.Lock()
	defer sh.mu.Unlock()
	e := sh.all[s.key]
	s.key = 0
	s.table.changes.touch()
	if e == nil {
		return
	}
	i := slices.IndexFunc(e.agent.reports, func(o report) bool { return o.stream == &s.conn })
	if i < 0 {
		return
	}
	isNewer := func(o report) bool { return o.stream != nil && o.opened > s.conn.opened }
	superseded := slices.ContainsFunc(e.agent.reports, isNewer)
	if !e.agent.isStandIn && !superseded {
		s.recordAbsent(&e.agent.reports[i], e.issued)
	}
	if superseded && !e.agent.sharedTable {
		e.agent.reports = slices.Delete(e.agent.reports, i, i+1)
		return
	}
	e.agent.reports[i].stream = nil
	e.agent.reports[i].closed = time.Now().UnixMilli()
}

// recordPresent records that an agent has reported. It journals the first report of a stream, and the first with
// workloads, in case this process crashes and the agent never returns.
func (s *Stream) recordPresent(x *report) {
	s.table.absent.remove(x.holder().Key)
	hasWorkloads := len(x.workloads.Leases) > 0
	if s.key == 0 || (hasWorkloads && !s.journaledWorkloads) {
		s.journalHolder(x.lastingHolder())
		s.journaledWorkloads = hasWorkloads
	}
}

// recordAbsent records that the stream of a report has closed. The agent may have delivered the certificates that
// it had no time to report.
func (s *Stream) recordAbsent(x *report, unreported []leaf) {
	h := x.lastingHolder()
	for _, g := range unreported {
		recordRenewal(h, g)
	}
	s.table.absent.put(h)
	s.journalHolder(h)
	x.workloads = delivered.Workloads{}
}

func (s *Stream) journalHolder(h *delivered.Holder) {
	if j := s.table.journal; j != nil {
		j.addHolder(h)
	}
}
