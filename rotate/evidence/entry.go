package evidence

import (
	"cmp"
	"slices"
	"strings"
	"time"

	"github.com/chancery-project/chancery/ca/statusrecord"
)

// maxIssued bounds the certificates that are kept for one consumer.
const maxIssued = 8

// entry is one consumer: an agent with a consumer table, or a client, which is any other caller. A bearer is a client
// without a known pod. It is identified by the serial of its certificate, so each renewal makes a new entry.
//
// Times are Unix milliseconds in an int64, and expiries Unix seconds in a uint32. The lock of its shard guards an
// entry.
type entry struct {
	isAgent bool // says which of the next two fields is in use; the other is zero
	agent   agentState
	client  clientState

	name string // see displayName
	pod  uint64 // PodKey of the consumer's pod; 0 if unknown
	// issued holds, oldest first, an agent's certificates that no report covers, or all that a client may still use.
	issued []leaf
	// minGeneration is the lowest bundle generation that a client may have. For an agent, it is the one that came with
	// its first SVID, and applies until it has reported an SVID.
	minGeneration uint64
	keepUntil     uint32 // the entry is kept at least until then
	skipped       bool   // only in a result of skipList.apply

	recovered bool   // it was loaded from the journal, so its acknowledgments are unknown
	reached   uint64 // if recovered, the start version of a phase whose goal it had reached
	journaled leaf   // the journal covers its certificates from this issuer up to this expiry
	sequence  uint64 // of the journal record that covers them
}

// displayName names the consumer in messages. A client's name is not stored, since there may be very many clients.
func (e *entry) displayName() string {
	if e.name == "" && e.client.caller != nil {
		return shorten(e.client.caller.name(), statusrecord.MaxName)
	}
	return e.name
}

// tallyName names a client, or an agent's consumer. It omits the agent's address, so that all replicas use one name.
func (e *entry) tallyName(consumer string) string {
	name := e.displayName()
	if e.isAgent && e.agent.identity != "" {
		name = cmp.Or(consumer, "a consumer") + ", of " + e.agent.origin.AgentName(e.agent.identity)
	}
	return shortenCopy(strings.ReplaceAll(name, "\n", " "), maxName)
}

// setPod records the consumer's pod, or severalPods if it was seen in another one before.
func (e *entry) setPod(pod []byte) {
	if key := PodKey(pod); e.pod == 0 {
		e.pod = key
	} else if e.pod != key {
		e.pod = severalPods
	}
}

// addIssued adds a certificate, keeping the last expiry for each issuer. At the limit, the two oldest are merged into
// one that matches any issuer.
func (e *entry) addIssued(x leaf) {
	if i := slices.IndexFunc(e.issued, func(o leaf) bool { return o.issuer == x.issuer }); i >= 0 {
		x.until = max(x.until, e.issued[i].until)
		e.issued = slices.Delete(e.issued, i, i+1)
	}
	if len(e.issued) >= maxIssued {
		e.issued[1].until = max(e.issued[0].until, e.issued[1].until)
		e.issued[1].issuer = 0
		e.issued = slices.Delete(e.issued, 0, 1)
	}
	e.issued = append(e.issued, x)
}

// recordResponse records a client's call and its response.
func (e *entry) recordResponse(shown string, x Leaf, now int64) {
	if e.client.isConfirmedBy(shown, now) {
		e.minGeneration = e.client.lastGeneration
		e.client.confirmedAt = e.client.respondedAt
		e.issued = e.issued[max(0, len(e.issued)-1):]
	}
	// If its first response is lost, it has no certificate.
	if e.client.respondedAt == 0 || x.Generation < e.minGeneration {
		e.minGeneration = x.Generation
	}
	e.client.responded(x, now)
	e.addIssued(leaf{x.key(), uint32(x.NotAfter.Unix()), now})
}

// lastExpiry returns when the last certificate that the consumer may hold expires.
func (e *entry) lastExpiry() uint32 {
	end := e.keepUntil
	for _, x := range e.issued {
		end = max(end, x.until)
	}
	for i := range e.agent.reports {
		end = max(end, e.agent.reports[i].lastExpiry())
	}
	return end
}

// lastContact returns a time by which every certificate in an agent's entry was issued.
func (e *entry) lastContact() time.Time {
	var at int64
	for _, x := range e.issued {
		at = max(at, x.at)
	}
	for i := range e.agent.reports {
		at = max(at, e.agent.reports[i].at)
	}
	return time.UnixMilli(at + 1)
}

// confirmedAfter reports whether a consumer has confirmed its state after a time. If not, ask reports whether it is a
// connected agent, from which a report can be requested.
func (e *entry) confirmedAfter(after time.Time) (proved, ask bool) {
	t := after.UnixMilli()
	if !e.isAgent {
		return e.client.confirmedAt > t, false
	}
	for i := range e.agent.reports {
		x := &e.agent.reports[i]
		proved = proved || x.at > t
		ask = ask || x.stream != nil
	}
	return proved, !proved && ask
}

// confirmedSince reports whether the consumer has confirmed its state at or after t.
func (e *entry) confirmedSince(t time.Time) bool {
	proved, _ := e.confirmedAfter(t.Add(-time.Millisecond))
	return proved
}

// silentSinceRestart reports whether only an earlier process has had an agent's report. Neither the journal nor the
// snapshot says which consumers write files.
func (e *entry) silentSinceRestart() bool {
	reportedHere := func(x report) bool { return x.stream != nil || x.closed != 0 }
	return (e.recovered || len(e.agent.reports) > 0) && !slices.ContainsFunc(e.agent.reports, reportedHere)
}
