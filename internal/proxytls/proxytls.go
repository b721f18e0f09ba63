// Package proxytls follows the mutual TLS handshakes that proxies report to their agent, and finds the peers that have
// worked and now fail. Scanners and peers that never worked cause nothing, because only a completed mutual handshake
// makes a peer known.
package proxytls

import (
	"cmp"
	"fmt"
	"maps"
	"net/netip"
	"slices"
	"strings"
	"sync"
	"time"

	"github.com/chancery-project/chancery/internal/text/pattern"
)

// LogName is the log_name of the gRPC access logs that report handshakes, followed by "/outbound" or "/inbound".
const LogName = "chancery.handshakes"

const (
	// maxPeers limits the peers that are remembered for one workload.
	maxPeers = 256
	// minFailures is how many handshakes in a row must fail.
	minFailures = 2
	// quietTime ends a failure that has not recurred, and rememberTime forgets a peer.
	quietTime, rememberTime = 5 * time.Minute, 24 * time.Hour
)

// Handshake is one report of a proxy.
type Handshake struct {
	Inbound bool
	Peer    netip.AddrPort // without a port if it is the client
	PeerID  string         // the SPIFFE ID of an authenticated client, or the cluster of a server
	LocalID string         // the proxy's own
	Failure string         // Envoy's transport failure reason; empty after a success
	Began   time.Time      // when the connection or request began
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
	last      time.Time // of any report
}

type peerKey struct {
	inbound bool
	address netip.AddrPort
}

type peer struct {
	id, localID string
	seen        time.Time

	failures          int
	reason            string
	since, lastFailed time.Time
}

// Record adds a handshake of a workload's proxy.
func (l *Log) Record(workload string, h Handshake) {
	l.mu.Lock()
	defer l.mu.Unlock()
	key, now := peerKey{h.Inbound, h.Peer}, time.Now()
	p := l.workloads[workload][key]
	switch {
	case h.Failure == "" && h.PeerID != "":
		if p == nil {
			p = l.add(workload, key)
		}
		p.id, p.localID = h.PeerID, h.LocalID
		if h.Began.After(p.lastFailed) { // a connection is reported when it closes, which may be long after it began
			p.failures = 0
		}
	case p == nil || !aboutCertificate(h.Failure):
		return
	default:
		if p.failures == 0 || now.Sub(p.lastFailed) > quietTime {
			p.failures, p.since = 0, h.Began
		}
		p.failures, p.reason, p.lastFailed = p.failures+1, h.Failure, h.Began
	}
	p.seen, l.last = now, now
}

// add makes room by forgetting the peer that was seen least recently.
func (l *Log) add(workload string, key peerKey) *peer {
	if l.workloads == nil {
		l.workloads = map[string]map[peerKey]*peer{}
	}
	if l.workloads[workload] == nil {
		l.workloads[workload] = map[peerKey]*peer{}
	}
	peers := l.workloads[workload]
	if len(peers) >= maxPeers {
		delete(peers, slices.MinFunc(slices.Collect(maps.Keys(peers)), func(a, b peerKey) int {
			return peers[a].seen.Compare(peers[b].seen)
		}))
	}
	peers[key] = new(peer)
	return peers[key]
}

// aboutCertificate reports whether one side has rejected the other's certificate. A revocation is meant to have that
// effect, so it is no failure.
func aboutCertificate(reason string) bool {
	rejected := strings.Contains(reason, "CERTIFICATE_VERIFY_FAILED") || strings.Contains(reason, "_ALERT_")
	return rejected && !strings.Contains(strings.ToLower(reason), "revoked")
}

// Active reports whether a proxy has recently made or accepted a handshake.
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
	maps.DeleteFunc(l.workloads, func(name string, peers map[peerKey]*peer) bool { return len(peers) == 0 || !keep(name) })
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

var alertName = pattern.New(`[A-Z0-9]+_ALERT_([A-Z_]+)`)

// describe says who rejects whom. An alert comes from the peer, and a failed verification is the proxy's own.
func (p *peer) describe(key peerKey) (who, does string) {
	other, own := p.id+" at "+key.address.String(), "the proxy of "+cmp.Or(p.localID, "this workload")
	if key.inbound {
		other = p.id + " at " + key.address.Addr().String()
	}
	if alert := alertName.FindStringSubmatch(p.reason); alert != nil {
		name := strings.ToLower(strings.ReplaceAll(alert[1], "_", " "))
		return other, fmt.Sprintf("rejects %s: TLS alert %q", own, name)
	}
	return own, fmt.Sprintf("rejects %s: its certificate does not verify", other)
}
