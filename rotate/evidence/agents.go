package evidence

import (
	"bytes"
	"fmt"
	"slices"
	"strings"
	"time"

	"google.golang.org/protobuf/types/known/timestamppb"

	"github.com/chancery-project/chancery/api/chanceryv1"
	"github.com/chancery-project/chancery/api/syncwire"
	"github.com/chancery-project/chancery/ca"
	"github.com/chancery-project/chancery/ca/statusrecord"
	"github.com/chancery-project/chancery/health/delivered"
	"github.com/chancery-project/chancery/internal/collect"
	"github.com/chancery-project/chancery/internal/text"
)

// This file validates the reports in which agents describe their consumers, and stores them in the ledger. Its terms:
//   - A consumer is one of an agent's clients, such as a proxy.
//   - An agent's table is its own record of its consumers. The agent ID identifies that table.
//   - A key identifies a ledger entry. Other files call it a consumer ID, because a gate waits for a whole entry.
//   - A stand-in is a second entry for an agent that cannot store its table; see stand_in.go.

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

// report is an agent's latest report on one stream.
type report struct {
	// The stream, and when things happened on it.
	stream *Stream // nil once it has closed
	opened int64   // Unix nanoseconds; only orders two streams
	at     int64   // Unix milliseconds; when the report was received
	closed int64   // Unix milliseconds; 0 while the stream is open, and in a report from before a restart

	// The roots and certificates of the agent and its consumers. Expiries are in Unix seconds.
	generation uint64            // the lowest bundle generation
	expiry     uint32            // the last expiry of any certificate
	unverified uint32            // how many consumers fail isVerified
	held       []leaf            // the last expiry for each issuer
	pods       map[uint64]string // by issuer, one pod that holds an SVID from it

	// remainder is what still counts if an admin skips every consumer in details: the agent itself, and the omitted
	// consumers. It is nil if single consumers cannot be skipped.
	remainder *remainder

	details []detail // the consumers that are kept by name
	omitted int      // how many others there are
	// These count the omitted consumers by assurance; see assuranceOf.
	omittedProven, omittedAcknowledged, omittedDelivered uint16
	omittedFiles                                         bool // one may write files whose use is unconfirmed

	writesFiles bool // a consumer does, whether or not it is kept by name, and whatever confirms their use

	// How the programs behind the consumers take up new roots and SVIDs.
	groups  []group             // the agent and all its consumers, by program
	watched []program           // the programs that are untested, stuck or failing
	stale   *statusrecord.Tally // the consumers that are known to keep their old roots; nil if none
	unread  *statusrecord.Tally // those that seem not to have read the new roots, by file access times; nil if none

	releasedKey uint64 // of the stand-in that the agent no longer needs, or 0

	workloads delivered.Workloads // while the stream is open
}

// lastExpiry returns when the last certificate that the report covers expires.
func (x *report) lastExpiry() uint32 {
	end := x.expiry
	for _, h := range x.held {
		end = max(end, h.until)
	}
	return end
}

// Stream receives an agent's reports about its consumers. It is not safe for concurrent use.
type Stream struct {
	ledger   *Ledger
	identity string
	pod      string // as in Client.Pod
	remote   string
	origin   Origin
	opened   int64 // Unix nanoseconds

	key                uint64  // of the entry that has its report; 0 before the first report and after Close
	journaledWorkloads bool    // the journal has a report that lists workloads; see recordPresent
	standInStream      *Stream // a copy that reports to the stand-in; nil until the agent needs one
}

// InPod records the agent's pod, given as in Client.Pod.
func (s *Stream) InPod(pod []byte) { s.pod = string(pod) }

// From records where the agent runs.
func (s *Stream) From(o Origin) { s.origin = o }

// Open returns the stream of an agent that authenticated as identity.
func (l *Ledger) Open(identity, remote string) *Stream {
	return &Stream{ledger: l, identity: identity, remote: remote, opened: time.Now().UnixNano()}
}

// Report replaces the agent's report. It must have passed Check. A nil report changes nothing: a caller without a
// consumer table requests its certificates without an agent ID, and so counts as a client.
func (s *Stream) Report(m *chanceryv1.ConsumersState) error {
	if m == nil {
		return nil
	}
	key := Agent(s.ledger.canonicalID(s.identity), m.GetAgent())
	err := s.apply(key, s.origin.AgentName(s.identity)+" at "+s.remote, m)
	if err != nil || len(m.GetStandIn()) == 0 {
		return err
	}
	return s.followStandIn(m)
}

// apply stores a report in the entry with the given key: the agent's own, or its stand-in. If the ledger is full, it
// records only when the report's certificates expire.
func (s *Stream) apply(key uint64, name string, m *chanceryv1.ConsumersState) error {
	l := s.ledger
	if s.key != 0 && s.key != key { // the agent lost its table; its earlier report stays in effect
		s.Close() // locks a shard, so it must precede the lock below
	}
	x := s.newReport(m, time.Now())
	standInKey := s.standInKey(m)
	if tableComplete := m.GetUnrecorded() == 0; tableComplete {
		x.releasedKey = standInKey
	}

	sh := l.shard(key)
	sh.mu.Lock()
	defer sh.mu.Unlock()
	e := sh.all[key]
	if e == nil {
		e = l.add(sh, key, name)
	}
	if e == nil {
		l.raiseExpiry(&l.overflowExpiry, time.Unix(int64(x.lastExpiry()), 0))
		return nil
	}
	s.describeAgent(e, name, key == standInKey)
	e.completeReport(&x, m)
	if err := l.addAndFlagFailures(e, x); err != nil {
		return err
	}
	if !e.isStandIn {
		s.recordPresent(&x) // before s.key is set, because it recognizes a stream's first report by a key of 0
	}
	s.key = key
	e.issued = slices.DeleteFunc(e.issued, x.covers)
	l.touch()
	return nil
}

// describeAgent records in an entry who the stream's agent is, and where it runs.
func (s *Stream) describeAgent(e *entry, name string, isStandIn bool) {
	e.agent = true
	e.isStandIn = isStandIn
	e.identity = s.identity
	e.origin = s.origin
	e.setPod([]byte(s.pod))
	e.name = shorten(name, statusrecord.MaxName)
}

// completeReport sets the parts of a new report that depend on its entry. It must follow describeAgent, whose fields it
// reads, and precede addReport, which drops earlier reports and stores a copy of x.
func (e *entry) completeReport(x *report, m *chanceryv1.ConsumersState) {
	if e.isStandIn {
		x.watched = nil // the agent's own entry has them
	}
	// These three set different fields, so their order does not matter.
	x.keepStarts(e.reports)
	x.noteRenewal(e.reports)
	e.tally(x, m)
}

// addAndFlagFailures calls addReport. It sets l.failing if that changes the number of failing programs, or whether any
// consumer is stale or unread.
func (l *Ledger) addAndFlagFailures(e *entry, x report) error {
	wasStale := slices.ContainsFunc(e.reports, func(o report) bool { return o.stale != nil })
	wasUnread := slices.ContainsFunc(e.reports, func(o report) bool { return o.unread != nil })
	failures := len(e.failures())
	if err := l.addReport(e, x); err != nil {
		return err
	}
	rootUseChanged := wasStale != (x.stale != nil) || wasUnread != (x.unread != nil)
	if len(e.failures()) != failures || rootUseChanged {
		l.failing.Store(true)
	}
	return nil
}

// covers reports whether a report accounts for a certificate that was issued before it. Either the report includes it,
// or the agent has had time to receive it, and so no longer holds it.
func (x *report) covers(issued leaf) bool {
	// A negative age means that the clock was set back. The true age is then unknown, and the absolute value is used.
	age := x.at - issued.at
	hadTimeToArrive := max(age, -age) > deliveryTime.Milliseconds()
	includes := func(h leaf) bool { return h.issuer == issued.issuer && h.until >= issued.until }
	return hadTimeToArrive || slices.ContainsFunc(x.held, includes)
}

// newReport converts a message that has passed Check to the compact form that the ledger keeps.
func (s *Stream) newReport(m *chanceryv1.ConsumersState, now time.Time) report {
	x := report{
		stream: s, opened: s.opened, at: now.UnixMilli(), generation: m.GetGeneration(), expiry: roundUp(m.GetUntil()),
	}
	for _, h := range m.GetHeld() {
		issuer := delivered.IssuerKey(h.GetIssuer())
		x.held = append(x.held, leaf{issuer: issuer, until: roundUp(h.GetUntil()), at: x.at})
		if h.GetPod() != "" {
			x.pods = collect.Put(x.pods, issuer, strings.Clone(shorten(h.GetPod(), maxName)))
		}
	}
	x.details, x.omitted = detailsOf(m, s.origin.detailLimit())
	for _, c := range m.GetDetails()[min(len(x.details), len(m.GetDetails())):] {
		switch assurance, _ := assuranceOf(c); assurance {
		case syncwire.Proven:
			x.omittedProven++
		case syncwire.Acknowledged:
			x.omittedAcknowledged++
		default:
			x.omittedDelivered++
		}
	}
	x.omittedFiles = mayOmitFiles(m, len(x.details))
	x.writesFiles = slices.ContainsFunc(m.GetDetails(), (*chanceryv1.ReportedConsumer).GetWritesFiles)
	x.remainder = s.remainderOf(m, len(x.details))
	x.groups = groupsOf(m)
	x.watched = programsOf(m, now)
	x.workloads = s.workloadsOf(m)
	return x
}

// roundUp converts an expiry that has passed Check to whole seconds.
func roundUp(t *timestamppb.Timestamp) uint32 {
	seconds := uint32(max(0, t.GetSeconds()))
	if t.GetNanos() > 0 {
		seconds++
	}
	return seconds
}

// addReport records a report. An agent has one stream, so a newer stream supersedes an older one. If the older one
// keeps reporting, two processes share one table, and the worst of their reports applies.
func (l *Ledger) addReport(e *entry, x report) error {
	isNewer := func(o report) bool { return o.stream != nil && o.stream != x.stream && o.opened > x.opened }
	if !e.sharedTable && slices.ContainsFunc(e.reports, isNewer) {
		e.sharedTable = true
		l.config.Logger.Warn("two agents share one consumer table, as happens with a copied disk; each needs its own",
			"agent", e.name)
	}
	e.reports = slices.DeleteFunc(e.reports, func(o report) bool {
		switch {
		case o.stream == x.stream:
			return true
		case o.stream != nil:
			return false
		}
		// The report of a closed stream may be the other process's, whose certificates count until they expire.
		return !e.sharedTable || o.lastExpiry() <= uint32(x.at/1000)
	})
	// At the limit, a closed stream's report is merged into the new one, assuming the worst: the lower generation, and
	// certificates from any issuer.
	if len(e.reports) >= maxReports {
		i := slices.IndexFunc(e.reports, func(o report) bool { return o.stream == nil })
		if i < 0 {
			return fmt.Errorf("consumers: %d streams claim the same agent ID; each agent needs its own consumer table",
				len(e.reports)+1)
		}
		x.remainder = nil
		x.generation = min(x.generation, e.reports[i].generation)
		x.held = append(x.held, leaf{issuer: 0, until: e.reports[i].lastExpiry()})
		e.reports = slices.Delete(e.reports, i, i+1)
	}
	e.reports = append(e.reports, x)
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
	sh := s.ledger.shard(s.key)
	sh.mu.Lock()
	defer sh.mu.Unlock()
	e := sh.all[s.key]
	s.key = 0
	s.ledger.touch()
	if e == nil {
		return
	}
	i := slices.IndexFunc(e.reports, func(o report) bool { return o.stream == s })
	if i < 0 {
		return
	}
	isNewer := func(o report) bool { return o.stream != nil && o.opened > s.opened }
	superseded := slices.ContainsFunc(e.reports, isNewer)
	if !e.isStandIn && !superseded {
		s.recordAbsent(&e.reports[i], e.issued)
	}
	if superseded && !e.sharedTable {
		e.reports = slices.Delete(e.reports, i, i+1)
		return
	}
	e.reports[i].stream = nil
	e.reports[i].closed = time.Now().UnixMilli()
}
