package evidence

import (
	"slices"
	"strings"
	"time"

	"github.com/chancery-project/chancery/api/chanceryv1"
	"github.com/chancery-project/chancery/api/syncwire"
	"github.com/chancery-project/chancery/ca/statusrecord"
	"github.com/chancery-project/chancery/health/delivered"
	"github.com/chancery-project/chancery/internal/clock"
	"github.com/chancery-project/chancery/internal/collect"
	"github.com/chancery-project/chancery/internal/text"
	"github.com/chancery-project/chancery/trust/verifiers"
)

// deliveryTime is how long a response may take to reach an agent. A report within that time may not include it.
const deliveryTime = 10 * time.Second

// report is an agent's latest report on one stream.
type report struct {
	// The stream, and when things happened on it.
	stream *connection // nil once it has closed
	opened int64       // Unix nanoseconds; only orders two streams
	at     int64       // Unix milliseconds; when the report was received
	closed int64       // Unix milliseconds; 0 while the stream is open, and in a report from before a restart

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

// newReport converts a message that has passed Check to the compact form that the ledger keeps. agent is the agent's
// consumer ID.
func newReport(c *connection, agent uint64, m *chanceryv1.ConsumersState, now time.Time) report {
	x := report{
		stream: c, opened: c.opened, at: now.UnixMilli(), generation: m.GetGeneration(), expiry: roundUp(m.GetUntil()),
	}
	for _, h := range m.GetHeld() {
		issuer := delivered.IssuerKey(h.GetIssuer())
		x.held = append(x.held, leaf{issuer: issuer, until: roundUp(h.GetUntil()), at: x.at})
		if h.GetPod() != "" {
			x.pods = collect.Put(x.pods, issuer, strings.Clone(shorten(h.GetPod(), maxName)))
		}
	}
	x.details, x.omitted = detailsOf(m, c.origin.detailLimit())
	for _, unnamed := range m.GetDetails()[min(len(x.details), len(m.GetDetails())):] {
		switch assurance, _ := assuranceOf(unnamed); assurance {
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
	x.remainder = remainderOf(m, agent, len(x.details))
	x.groups = groupsOf(m)
	x.watched = programsOf(m, now)
	x.workloads = c.workloadsOf(m)
	return x
}

// keepStarts keeps the start time of each failure that an earlier report had too. An agent sends a failure's age, so
// the computed start would otherwise vary with the delay of each report.
func (x *report) keepStarts(earlier []report) {
	for i := range x.watched {
		p := &x.watched[i]
		for _, r := range earlier {
			for _, o := range r.watched {
				if o.name == p.name && !o.since.IsZero() && p.since.Sub(o.since).Abs() <= deliveryTime {
					p.since = o.since
				}
			}
		}
	}
}

// noteRenewal sets remainder.renewed to the time of this report if an issuer of the agent's own SVIDs has disappeared
// since an earlier report. Otherwise it keeps the earlier value.
func (x *report) noteRenewal(earlier []report) {
	if x.remainder == nil {
		return
	}
	isDone := func(was renewal) bool {
		return !slices.ContainsFunc(x.remainder.renewals, func(r renewal) bool { return r.issuer == was.issuer })
	}
	for _, o := range earlier {
		switch {
		case o.remainder == nil:
		case slices.ContainsFunc(o.remainder.renewals, isDone):
			x.remainder.renewed = time.UnixMilli(x.at)
		default:
			x.remainder.renewed = clock.Later(x.remainder.renewed, o.remainder.renewed)
		}
	}
}

// lastExpiry returns when the last certificate that the report covers expires.
func (x *report) lastExpiry() uint32 {
	end := x.expiry
	for _, h := range x.held {
		end = max(end, h.until)
	}
	return end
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

// renewals returns the renewal times that the agent has reported. A report from a snapshot or from istiod has none, so
// they are estimated as half of the default lifetime before expiry.
func (x *report) renewals(lifetime time.Duration) (all []renewal) {
	if x.remainder != nil {
		return x.remainder.renewals
	}
	half := uint32(lifetime.Seconds() / 2)
	for _, h := range x.held {
		all = append(all, renewal{h.issuer, h.until - half, h.until - half, half})
	}
	return all
}

// holder returns the holder for a report whose stream is open. The holder points into the stream; see lastingHolder.
func (x *report) holder() delivered.Holder {
	h := agentHolder(x.stream.identity, &x.stream.origin, []byte(x.stream.pod))
	h.At = x.at
	h.Workloads = x.workloads
	return h
}

// lastingHolder returns a holder that does not keep the report's stream in memory.
func (x *report) lastingHolder() *delivered.Holder {
	h := x.holder()
	h.Agent = new(*h.Agent)
	return &h
}

// eachProgram calls f for each consumer that a report describes, and once for the rest of each group.
func (x *report) eachProgram(f func(verifier, process, pod string)) {
	for _, g := range x.groups {
		left := g.Count
		for _, d := range x.details {
			if verifiers.Parse(d.Verifier).Class().ID() == g.Verifier {
				f(d.Verifier, d.Name, d.Pod)
				left--
			}
		}
		switch {
		case left == g.Count && left == 1:
			f(g.Verifier, g.Name, "")
		case left > 0:
			f(g.Verifier, text.Count(left, "other consumer"), "")
		}
	}
}
