package fleet

import (
	"sync"
	"time"

	"golang.org/x/time/rate"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	"github.com/chancery-project/chancery/ca/document"
	"github.com/chancery-project/chancery/internal/clock"
	"github.com/chancery-project/chancery/internal/notify"
)

// peerTable holds what this replica has received from each downstream server, until the Recorder has stored it. It is
// safe for concurrent use.
type peerTable struct {
	changed chan struct{} // wakes the Recorder

	mu    sync.Mutex
	peers map[key]*peer // guarded by mu, with their fields
}

func newPeerTable() *peerTable {
	return &peerTable{changed: make(chan struct{}, 1), peers: map[key]*peer{}}
}

// key identifies a downstream server.
type key struct{ cluster, account string }

// peer is what this replica has received from a downstream server.
type peer struct {
	streams int     // how many are open
	links   []*link // of the streams that have reported, the earliest first
	// These limit the rates of requests without and with CRLs. A report causes a write in the parent, and a new CRL
	// causes one in every cluster.
	reports, crls *rate.Limiter

	contact  time.Time // when the last request arrived
	received *received // not yet compared with the document; nil if there is nothing
}

// received is a verified request.
type received struct {
	identity  string // the caller's SPIFFE ID
	report    document.Report
	crls      []document.IssuerCRL
	jwtKeys   []document.ReportedJWTKey
	refused   string // why one of its CRLs is unusable
	inventory document.Inventory
	// discarded has the issuers whose CRLs this stream has stopped sending. A running CA drops only those that it no
	// longer needs, such as a prepared issuer.
	discarded []string
	twins     bool // another CA reports under the same name, and crls has those of both
}

// join counts a new stream of a downstream server, and returns its peer. It fails if the server has too many.
func (t *peerTable) join(k key) (*peer, error) {
	t.mu.Lock()
	defer t.mu.Unlock()
	p := t.peers[k]
	if p == nil { // peers are never removed; the config and the admins bound their number
		p = &peer{reports: rate.NewLimiter(2, 20), crls: rate.NewLimiter(rate.Every(5*time.Second), 20)}
		t.peers[k] = p
	}
	if p.streams >= maxStreams {
		return nil, status.Errorf(codes.ResourceExhausted, "cluster %s already has %d streams", k.cluster, p.streams)
	}
	p.streams++
	return p, nil
}

// leave undoes join.
func (t *peerTable) leave(p *peer) {
	t.mu.Lock()
	defer t.mu.Unlock()
	p.streams--
}

// heard records a request that has arrived on a peer's stream l.
func (t *peerTable) heard(p *peer, l *link, r received) {
	t.mu.Lock()
	p.heard(l, r, time.Now())
	t.mu.Unlock()
	notify.Wake(t.changed)
}

// closed records that a peer's stream l brings no more requests.
func (t *peerTable) closed(p *peer, l *link) {
	t.mu.Lock()
	defer t.mu.Unlock()
	p.closed(l, time.Now())
	notify.Wake(t.changed)
}

// snapshot returns a copy of each peer.
func (t *peerTable) snapshot() map[key]peer {
	all := map[key]peer{}
	t.mu.Lock()
	defer t.mu.Unlock()
	for k, p := range t.peers {
		all[k] = *p
	}
	return all
}

// stored forgets the requests of a snapshot, except where a newer one has arrived meanwhile.
func (t *peerTable) stored(snapshot map[key]peer) {
	t.mu.Lock()
	defer t.mu.Unlock()
	for k, old := range snapshot {
		if p := t.peers[k]; p.received == old.received {
			p.received = nil
		}
	}
}

// seesCopy reports whether a server's streams to this replica show that two CAs run under its name; see copies.go.
func (t *peerTable) seesCopy(x *document.DownstreamServer, now time.Time) bool {
	t.mu.Lock()
	defer t.mu.Unlock()
	p := t.peers[key{x.Cluster, x.Account}]
	return p != nil && (p.twins(now) != nil || p.outranked(x, now))
}

// contact returns when a server last reported, and whether it has a stream to this replica.
func (t *peerTable) contact(x *document.DownstreamServer) (last time.Time, connected bool) {
	t.mu.Lock()
	defer t.mu.Unlock()
	if p := t.peers[key{x.Cluster, x.Account}]; p != nil && x.Forgotten.IsZero() {
		return clock.Later(x.Contact, p.contact), p.streams > 0
	}
	return x.Contact, false
}

// expectsReports reports whether more than a tenth of a large fleet has yet to confirm the newest revision. A few
// clusters that are stuck cause no delay.
func (t *peerTable) expectsReports(state *document.DomainState) bool {
	revision := state.Revision()
	connected := 0
	behind := 0
	t.mu.Lock()
	defer t.mu.Unlock()
	for i := range state.Downstream {
		x := &state.Downstream[i]
		p := t.peers[key{x.Cluster, x.Account}]
		applied := x.Applied()
		if p == nil || p.streams == 0 {
			continue
		}
		if p.received != nil {
			applied = p.received.report.Applied
		}
		connected++
		if applied < revision {
			behind++
		}
	}
	return connected >= gatherFrom && behind > connected/10
}
