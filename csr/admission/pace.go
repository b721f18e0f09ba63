package admission

import (
	"math"
	"time"

	"github.com/chancery-project/chancery/internal/clock"
	"github.com/chancery-project/chancery/internal/random"
)

// maxLookahead limits retry hints, in units of MaxWait, so that a brief stall or callers that never return do not delay
// others for long. Beyond it, hints only spread the callers.
const maxLookahead = 2

const (
	// window is the period over which throughput is measured.
	window = time.Second
	// slower limits how far one slow window lowers the estimate: to 80% of the previous one. An estimate that is too
	// low leaves the server idle while callers wait; one that is too high only makes some retry early, on a connection
	// that they already have.
	slower = 0.8
)

// pace measures how fast slots are freed while requests are queued, and schedules the retries of rejected callers.
type pace struct {
	since    time.Time // start of this window
	count    int       // slots freed in it
	last     float64   // slots per second before it; 0 if unknown
	expected time.Time // the latest retry time handed out
}

// begin starts a window when the queue stops being empty. The earlier rate is only the initial estimate.
func (p *pace) begin(now time.Time) {
	p.since = now
	p.count = 0
}

// served records that a queued request got a slot.
func (p *pace) served(now time.Time) {
	p.count++
	if now.Sub(p.since) >= window {
		p.last, _ = p.perSecond(now)
		p.since = now
		p.count = 0
	}
}

// perSecond returns the current throughput, if it is known.
func (p *pace) perSecond(now time.Time) (n float64, known bool) {
	d := now.Sub(p.since)
	measured := float64(p.count) / d.Seconds()
	switch {
	case p.last > 0 && d < window: // too early to measure again
		return p.last, true
	case p.last > 0:
		return max(measured, p.last*math.Pow(slower, d.Seconds()/window.Seconds())), true
	case d < window/10: // no data
		return 0, false
	}
	// If no slot was freed, the rate is taken to be zero only after two windows.
	return measured, p.count > 0 || d >= 2*window
}

// retry returns the retry hint for the next rejected caller: after the queued requests and the callers rejected
// earlier. Callers thus return about as fast as they can be served. This matters because each retry can cost a TLS
// handshake, which is most of the cost of issuance. Hints are jittered, because the throughput may change. For example,
// at 100 slots per second with 200 requests queued, rejected callers are scheduled 2.01 s, 2.02 s and 2.03 s ahead, and
// each is told to wait between half and all of its time.
func (p *pace) retry(now time.Time, queued int, maxWait time.Duration) time.Duration {
	longest := maxLookahead * maxWait
	jitter := func(d time.Duration) time.Duration { return time.Duration(float64(d) * (0.5 + 0.5*random.Float64())) }
	perSecond, known := p.perSecond(now)
	if !known {
		return jitter(2 * maxWait)
	}
	queueSeconds := float64(queued) / perSecond // seconds; infinite if no slot is ever freed
	if !(queueSeconds < longest.Seconds()) {    // negated, so that NaN ends up here too
		return jitter(longest)
	}
	at := now.Add(time.Duration(queueSeconds * float64(time.Second)))
	at = clock.Later(at, p.expected)
	at = at.Add(time.Duration(min(1/perSecond, longest.Seconds()) * float64(time.Second)))
	wait := at.Sub(now)
	if wait >= longest {
		return jitter(longest)
	}
	p.expected = at
	return jitter(max(wait, maxWait/5))
}
