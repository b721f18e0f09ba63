package client

import (
	"context"
	"crypto/x509"
	"errors"
	"time"

	"github.com/chancery-project/chancery/api/chanceryv1"
	"github.com/chancery-project/chancery/ca/document"
	"github.com/chancery-project/chancery/trust"
)

// Handler is the agent that a Sync stream serves. It subscribes to more if it is also a NodeHandler, a MachineHandler
// or a Renamer. Only the goroutine of Client.Sync calls the methods, so they must not block.
type Handler interface {
	// Connected is called when a stream delivers its first update.
	Connected()
	// Apply installs verified roots and CRLs. An error rejects them and is reported to the server. A rejected update is
	// retried periodically, and when the served SVIDs change.
	Apply(*trust.Bundle) error
	// Applied receives each update that Apply accepted, before it is acknowledged. See Client.Restore.
	Applied(*chanceryv1.SyncUpdate)
	// Reissue is called, repeatedly, while the SVIDs of these issuers should be replaced within a time. only is nil,
	// unless a rotation moves only some identities.
	Reissue(issuers [][]byte, within time.Duration, only *document.Portion)
	// Journaled receives each ConsumersState.unrecorded that a server has taken over.
	Journaled(uint64)

	// Served returns the SVIDs that are served now, and a channel that is closed when that changes.
	Served() ([]*trust.Identity, <-chan struct{})
	// Consumers returns the state of the agent's consumers, and a channel that is closed when it changes.
	Consumers() (*chanceryv1.ConsumersState, <-chan struct{})
	// Notices describes the consumers that ignore CRLs, and the agent's fallbacks. At most 20 lines of 200 bytes
	// are sent.
	Notices() []string
	// Names returns the federated trust domains whose roots are missing, and the requested names in trust domains that
	// the CA has left or is leaving.
	Names() (unknown, former []string)
	// Report answers a server's query about a workload; see chanceryv1.AgentQuery.
	Report(podUID string) []byte
}

// PoolHandler is an agent with many identities.
type PoolHandler interface {
	Handler
	// SetTrustError receives the error when a server's certificate or its roots and CRLs fail verification, and nil
	// when an update passes it.
	SetTrustError(error)
}

// NodeHandler is the agent of a node.
type NodeHandler interface {
	PoolHandler
	// SetPods receives each list of the node's pods. The context is that of Client.Sync.
	SetPods(context.Context, *chanceryv1.NodePods)
	// Disconnected is called when a stream that has delivered an update has closed.
	Disconnected()
	// Reconnect returns a channel whose values close the stream, so that another server is tried.
	Reconnect() <-chan struct{}
}

// MachineHandler is the agent of an enrolled machine.
type MachineHandler interface {
	PoolHandler
	// SetRegistrations receives each list of the machine's registrations. The context is that of Client.Sync.
	SetRegistrations(context.Context, *chanceryv1.MachineRegistrations)
	// Refused is called when a server refuses or closes the stream with a reason.
	Refused(*Refused)
	// Overruled is called before the first stream after the recovery key or a new pin has replaced the bundle key. The
	// versions that earlier servers sent then no longer apply.
	Overruled()
}

// Renamer is an agent whose SVIDs can have the DNS names of pods.
type Renamer interface {
	// Rename is called with a served SVID whose pod has other DNS names by now.
	Rename(*x509.Certificate)
}

// reportEnd passes on why a stream has closed, if the handler acts on that reason.
func reportEnd(h Handler, err error) {
	machine, isMachine := h.(MachineHandler)
	if refusal, is := errors.AsType[*Refused](err); is && isMachine {
		machine.Refused(refusal)
	}
	pool, isPool := h.(PoolHandler)
	if untrusted, is := errors.AsType[*Untrusted](err); is && isPool {
		pool.SetTrustError(untrusted)
	}
}
