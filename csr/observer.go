package csr

import (
	"github.com/chancery-project/chancery/rotate/evidence"
	"github.com/chancery-project/chancery/trust"
)

// Observer receives the outcomes of requests. Its methods are called concurrently and must not block.
type Observer interface {
	// IssuedToAgent is called for each certificate for an agent with a consumer table. The ledger has the others.
	IssuedToAgent(AgentCertificate)
	// Refused is called for each denial, including those that get no audit record of their own.
	Refused(RefusedRequest)
}

// AgentCertificate is a certificate that was issued to an agent.
type AgentCertificate struct {
	Caller   Caller
	ID       trust.ID
	Leaf     evidence.Leaf
	PodHash  []byte // of the pod that it is bound to; may be empty
	NodeMode bool   // a node agent requested it for that pod
}

// RefusedRequest is a denial and its request.
type RefusedRequest struct {
	Caller    Caller // its ID is zero if it was not authenticated
	Remote    string
	Requested string // unverified; may be empty
	PodHash   []byte // of the pod that the request named, or else of the caller's; may be empty
	Denial    *Denial
}
