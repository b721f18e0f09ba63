// Package handshakes follows the mutual TLS handshakes that proxies report to their agent, and finds the peers that
// have worked and now fail. Scanners and peers that never worked cause nothing, because only a completed mutual
// handshake makes a peer known.
//
// In TLS 1.3 a server rejects a certificate after its client has finished the handshake. Envoy does not report that
// alert, only a connection that closed without an answer, as it also does when a server crashes. Such connections
// therefore count only if they begin when the client's certificate moves to another root.
package handshakes

import (
	"cmp"
	"fmt"
	"maps"
	"net/netip"
	"slices"
	"strings"
	"sync"
	"time"

	"github.com/chancery-project/chancery/internal/collect"
	"github.com/chancery-project/chancery/internal/text"
)

const (
	// Inbound and Outbound are the names of the gRPC access logs that report handshakes with clients and with servers.
	Inbound, Outbound = "chancery.handshakes/inbound", "chancery.handshakes/outbound"
	// ServerTag is the custom tag that names a server in place of its cluster.
	ServerTag = "server"
)

const (
	// maxPeers limits the peers that are remembered for one workload.
	maxPeers = 256
	// minFailures is how many handshakes in a row must fail.
	minFailures = 2
	// quietTime ends a failure that has not recurred, and rememberTime forgets a peer.
	quietTime, rememberTime = 5 * time.Minute, 24 * time.Hour
	// moveDelay is how late an agent may notice that a certificate has moved to another root.
	moveDelay = 2 * time.Second
	// loadTime is how long after a move a proxy may still use its earlier certificate, or connections made with it.
	loadTime = 5 * time.Second
	// refusalTime is the longest that a refused connection lasts.
	refusalTime = 3 * time.Second
)

// Handshake is a proxy's report of a connection or request.
type Handshake struct {
	Proxy      string // names the proxy's workload; may be empty
	Inbound    bool
	Peer       netip.AddrPort // without a port if it is the client
	Name       string         // the SPIFFE ID in a client's certificate, even a rejected one; or the name of a server
	Failure    string         // Envoy's transport failure reason
	Unanswered bool           // the server has sent no data
	Began      time.Time
	Lasted     time.Duration
}

// Failure is a peer whose handshakes have stopped working.
type Failure struct {
	Workload  string // as given to Record
	Who, Does string // a subject, and the rest of its sentence
	Since     time.Time
}

// Log holds the peers of an agent's workloads. The zero value is ready to use, and it is safe for concurrent use.
type Log struct {
	mu        sync.Mutex
	workloads map[string]map[peerKey]*peer
	last      time.Time // of any report about a known peer
}

// peerKey identifies a peer as one proxy sees it. A client's address has no port.
type peerKey struct {
	proxy   string
	inbound bool
	address netip.AddrPort
}

// peer is a client or a server with which a proxy has completed a handshake.
type peer struct {
	name string    // Handshake.Name of the last success
	seen time.Time // when a report about it last counted

	moved time.Time // when the proxy's certificate changed its root; zero once the peer has accepted the new one
	// firstSilent and lastSilent span the latest series of connections that closed without an answer. A health check
	// that only connects causes a series that began before any move, and so does not count.
	firstSilent, lastSilent time.Time

	failures          int       // consecutive failed handshakes
	reason            string    // empty for connections without an answer
	since, lastFailed time.Time // when the first and the last of them began
}

// Record adds a handshake of a workload's proxy. A success makes the peer known. A failure counts only for a known
// peer, and only if it may be about a certificate.
func (l *Log) Record(workload string, h Handshake) {
	l.mu.Lock()
	defer l.mu.Unlock()
	key := peerKey{h.Proxy, h.Inbound, h.Peer}
	p := l.workloads[workload][key]
	switch {
	case h.Failure == "" && !h.Unanswered && h.Name != "" && h.Peer.Addr().IsValid():
		if p == nil {
			p = l.add(workload, key)
		}
		p.succeed(h)
	case p == nil || (h.Inbound && h.Name != "" && h.Name != p.name): // others may have the client's address
		return
	case aboutCertificate(h.Failure):
		p.fail(h)
	case h.Failure != "" || !h.Unanswered || h.Lasted > refusalTime: // not a sign of a rejected certificate
		return
	default:
		p.closeSilently(h)
	}
	p.seen = time.Now()
	l.last = time.Now()
}

// succeed records a completed handshake. It compares the time at which the connection began, because a connection may
// be reported much later.
func (p *peer) succeed(h Handshake) {
	p.name = h.Name
	if p.failures > 0 && h.Began.After(p.lastFailed) {
		p.failures = 0
		p.lastSilent = time.Time{}
	}
	if h.Began.After(p.moved.Add(loadTime)) {
		p.moved = time.Time{}
	}
}

// closeSilently records a connection that the server closed without an answer. That counts as a failure only if the
// series of such connections began after the proxy's certificate moved to another root.
func (p *peer) closeSilently(h Handshake) {
	if h.Began.Sub(p.lastSilent) > quietTime {
		p.firstSilent = h.Began
	}
	p.lastSilent = h.Began
	if !p.moved.IsZero() && p.firstSilent.After(p.moved) {
		p.fail(h)
	}
}

// fail records a failed handshake. After quietTime without one, the count starts again.
func (p *peer) fail(h Handshake) {
	if p.failures == 0 || h.Began.Sub(p.lastFailed) > quietTime {
		p.failures = 0
		p.since = h.Began
	}
	p.failures++
	p.reason = h.Failure
	p.lastFailed = h.Began
}

// Moved records that a workload's certificate has just moved to another root, at most moveDelay ago.
func (l *Log) Moved(workload string) {
	l.mu.Lock()
	defer l.mu.Unlock()
	for _, p := range l.workloads[workload] {
		p.moved = time.Now().Add(-moveDelay)
	}
}

// add returns a new peer. At maxPeers, it makes room by forgetting the peer that was seen least recently.
func (l *Log) add(workload string, key peerKey) *peer {
	peers := l.workloads[workload]
	if len(peers) >= maxPeers {
		delete(peers, slices.MinFunc(slices.Collect(maps.Keys(peers)), func(a, b peerKey) int {
			return peers[a].seen.Compare(peers[b].seen)
		}))
	}
	p := new(peer)
	l.workloads = collect.Put(l.workloads, workload, collect.Put(peers, key, p))
	return p
}

// aboutCertificate reports whether one side has rejected the other's chain. A revocation is meant to have that effect,
// and a wrong name only shows that another workload has got the address.
func aboutCertificate(reason string) bool {
	has := func(text string) bool { return strings.Contains(strings.ToUpper(reason), text) }
	rejected := has("CERTIFICATE_VERIFY_FAILED") || (has("_ALERT_") && !has("CLOSE_NOTIFY"))
	return rejected && !has("REVOKED") && !has("SAN MATCHER") && !has("SAN_MATCHER")
}

// Active reports whether a proxy has recently had traffic with a peer.
func (l *Log) Active() bool {
	l.mu.Lock()
	defer l.mu.Unlock()
	return !l.last.IsZero() && time.Since(l.last) < quietTime
}

// Failures returns the peers that fail now. It forgets old peers, and the workloads for which keep returns false.
func (l *Log) Failures(keep func(workload string) bool) (all []Failure) {
	l.mu.Lock()
	defer l.mu.Unlock()
	now := time.Now()
	maps.DeleteFunc(l.workloads, func(name string, peers map[peerKey]*peer) bool {
		return len(peers) == 0 || !keep(name)
	})
	for workload, peers := range l.workloads {
		for key, p := range peers {
			if now.Sub(p.seen) > rememberTime {
				delete(peers, key)
			} else if p.failures >= minFailures && now.Sub(p.lastFailed) < quietTime {
				f := Failure{Workload: workload, Since: p.since}
				f.Who, f.Does = p.describe(key)
				all = append(all, f)
			}
		}
	}
	return all
}

// alertName finds the alert in a failure reason, such as UNKNOWN_CA in TLSV1_ALERT_UNKNOWN_CA.
var alertName = text.NewPattern(`[A-Z0-9]+_ALERT_([A-Z_]+)`)

// describe says who rejects whom. An alert comes from the peer, and a failed verification is the proxy's own.
func (p *peer) describe(key peerKey) (who, does string) {
	other := p.name + " at " + key.address.String()
	own := "the proxy of " + cmp.Or(key.proxy, "this workload")
	if key.inbound {
		other = p.name + " at " + key.address.Addr().String()
	}
	if p.reason == "" {
		return other, fmt.Sprintf("rejects %s: it closes each connection since the proxy's SVID changed its root", own)
	}
	if alert := alertName.FindStringSubmatch(p.reason); alert != nil {
		name := strings.ToLower(strings.ReplaceAll(alert[1], "_", " "))
		return other, fmt.Sprintf("rejects %s: TLS alert %q", own, name)
	}
	return own, fmt.Sprintf("rejects %s: its certificate does not verify", other)
}
