package hub

import (
	"github.com/chancery-project/chancery/api/chanceryv1"
	"github.com/chancery-project/chancery/rotate/evidence"
)

// Extension adds resources to Sync that the CA does not know. In an update they follow secure naming, in the order of
// Config.Extensions. An agent keeps what an update does not mention, so an extension whose source is not synced must
// send nothing.
type Extension interface {
	// Check validates the extension's fields of a request. An error closes the stream.
	Check(*chanceryv1.SyncRequest) error
	// Open returns the extension's state for a new stream. It is called with the hub's lock held, which Peer.Wake
	// takes. So it must take no lock that is held while Wake is called.
	Open(Peer) Subscription
	// Close is called once, when the hub closes.
	Close()
}

// Peer describes the agent of a new stream to an Extension.
type Peer struct {
	ID, Remote string // the authenticated identity and the address
	QuotaKey   string // the same for the streams that share a quota
	Origin     evidence.Origin
	Machine    Machine // nil unless the agent is that of an enrolled machine
	// Wake tells the hub that the subscription's Parts may return something.
	Wake func()
}

// Subscription is the state of an Extension on one stream.
type Subscription interface {
	Subscriber
	// SetPods receives the pods of a node agent's node, sorted by UID, before the agent does.
	SetPods([]*chanceryv1.NodePod)
	// Amend validates and applies an amendment. It returns how many further amendments this one counts as, at most
	// AmendmentBurst. An error closes the stream.
	Amend(*chanceryv1.SyncRequest) (surcharge int, err error)
}

// An amendment is a request that only changes the subscriptions of an extension, and carries no report. Its rate limit,
// per second, is higher than that of other requests, because a proxy's first connection waits for the answer.
const (
	amendmentRate = 50
	// AmendmentBurst is how many amendments a stream may send at once.
	AmendmentBurst = 50
)

// isAmendment reports whether a request is an amendment.
func isAmendment(m *chanceryv1.SyncRequest) bool { return m.GetMeshInterest().GetAlone() }

// extensionType is an Extension as a resourceType.
type extensionType struct{ Extension }

func (t extensionType) check(m *chanceryv1.SyncRequest) error { return t.Check(m) }

func (t extensionType) open(s *stream, wake func()) Subscriber {
	x := t.Open(Peer{
		ID: s.id, Remote: s.remote, QuotaKey: s.quotaKey, Origin: s.origin, Machine: s.machine, Wake: wake,
	})
	s.extensions = append(s.extensions, x)
	return x
}

// Subscriptions returns the state of each Extension on the agent's stream. The caller must not modify the slice.
func (a Agent) Subscriptions() []Subscription { return a.stream.extensions }
