package evidence

import (
	"cmp"
	"strings"

	"github.com/chancery-project/chancery/ca/document"
	"github.com/chancery-project/chancery/internal/limits"
	"github.com/chancery-project/chancery/trust/verifiers"
)

// Client is a caller without an agent's consumer table. Each identity that a node agent requests is a separate client.
type Client struct {
	Cluster  string
	Pod      []byte // hash of its UID, as in certificates; empty if it has no known pod
	Identity string // the requested SPIFFE ID
	Shown    string // serial of the certificate that the caller presented, in hex; may be empty
	// Exact is set if the identity was requested by name. Such a client may also hold the same path in another of the
	// CA's trust domains, and a new certificate for one does not replace the other.
	Exact bool
	// Renews is set for a client that calls from Remote, and is expected to renew for as long as it runs.
	Renews bool
	// FixedRoots is set for a Linkerd proxy, which reads its roots only at start.
	FixedRoots bool `json:",omitempty"`

	// These are for display.
	Caller   string
	Location string `json:"Place"` // CLUSTER/NODE
	Remote   string
	PodName  string `json:",omitempty"`

	// API is the one that it called, and CallerPod the NAMESPACE/NAME of its token's pod. Both may be empty.
	API, CallerPod string `json:",omitempty"`
	// Machine and MachineUID are set if the caller is an enrolled machine.
	Machine, MachineUID string `json:",omitempty"`
	// NodeKey is as in Origin; 0 if it is unknown.
	NodeKey uint32 `json:",omitempty"`
	// Certificate is the document.AdminCertificate.Hash of an admin's certificate.
	Certificate string `json:",omitempty"`
}

// name describes a client in messages.
func (c *Client) name() string {
	name := c.Identity
	if c.Caller != c.Identity {
		name += " for " + c.Caller
	}
	if pod := cmp.Or(c.CallerPod, c.PodName); pod != "" {
		name += " in pod " + pod
	}
	if c.Machine != "" {
		name += " on machine " + c.Machine
	} else if c.Location != "" {
		name += " on " + c.Location
	}
	return name + " at " + c.Remote
}

// consumer returns the consumer ID of a client in a pod.
func (c *Client) consumer(identity string) uint64 {
	if c.FixedRoots { // another client in its pod is a separate consumer
		return hash("proxy", c.Cluster, string(c.Pod), identity)
	}
	return hash("client", c.Cluster, string(c.Pod), identity)
}

// nameKey identifies a client together with the path that it asks for, in any trust domain.
func (c *Client) nameKey() uint64 {
	location := string(c.Pod)
	if location == "" {
		location = limits.Host(c.Remote)
	}
	return hash("name", c.Cluster, location, document.IdentityPath(c.Identity))
}

// pins reports whether a client asks for an identity of the trust domain by name.
func (c *Client) pins(domain string) bool {
	return c.Exact && domain != "" && strings.HasPrefix(c.Identity, "spiffe://"+domain+"/")
}

// verifier returns the program of a client, as far as its API shows that.
func (c *Client) verifier() string {
	switch {
	case c == nil:
		return ""
	case c.FixedRoots:
		return verifiers.Linkerd
	case c.API == "istio" && c.Exact:
		return verifiers.Ztunnel
	case c.API == "istio":
		return verifiers.Istio
	case c.API == "" && c.Cluster == "": // an admin's command
		return self
	}
	return ""
}

// self identifies Chancery's own verifier.
var self = verifiers.Self().Class().ID()

// isCommand reports whether a client is an admin's command, which has exited. c may be nil.
func isCommand(c *Client) bool { return c != nil && (c.API == "mint" || c.API == "admin-cert") }
