package delivered

import (
	"crypto/sha256"
	"encoding/base64"
	"encoding/binary"
	"errors"

	"github.com/chancery-project/chancery/kube/dataplane"
)

// Holder is an agent, or one identity of a client without an agent, as a server's ledger records it. Its fields are
// stored as JSON.
type Holder struct {
	// Key identifies the holder, and is the same at every replica. An agent's key stands for its node, machine or pod,
	// so it stays the same if the agent loses its consumer table.
	Key     uint64
	Agent   *Agent             `json:",omitempty"` // nil for a client
	Client  dataplane.Enforcer `json:",omitempty"`
	Cluster string             `json:",omitempty"`
	Pod     PodHash            `json:",omitzero"` // zero for a node agent and a machine
	// Identity is that of an agent, or the one that a ztunnel has asked for.
	Identity string `json:",omitempty"`

	At        int64   // of its last report or certificate, in milliseconds; 0 if that is unknown
	Connected bool    `json:"-"`
	Renewal   Renewal `json:",omitzero"`
	Workloads
}

// Agent is where an agent runs, as in evidence.Origin.
type Agent struct {
	Cluster, Node, PodName, Machine, MachineUID string `json:",omitempty"`
	NodeAgent                                   bool   `json:",omitempty"`
	NodeKey                                     uint32 `json:",omitempty"`
}

// Workloads are the workloads that a holder serves.
type Workloads struct {
	Leases []Lease `json:",omitempty"` // the worst first
	// Omitted counts the workloads that are no worse than the last lease, and Unobserved those that cannot be judged.
	Omitted, Unobserved uint32 `json:",omitempty"`
	// Mounted counts the volumes of a node's pods that have no SVID in use. It is nil if they are unknown.
	Mounted map[PodHash]uint32 `json:"-"`
}

// Lease is the SVID that was delivered to one workload. Overdue is when its renewal is overdue, and Expires is its
// expiry. Both are Unix seconds, and 0 if the workload has no valid SVID.
type Lease struct {
	Pod     PodHash `json:"P,omitzero"`  // if the holder is a node agent
	Path    string  `json:"S,omitempty"` // of its SPIFFE ID, if the holder is a machine
	Issuer  uint64  `json:"I"`           // see IssuerKey
	Overdue uint32  `json:"O"`
	Expires uint32  `json:"E"`
	Fault   *Fault  `json:"F,omitempty"`
}

// Fault is an agent's claim that a workload lacks a current SVID; see chanceryv1.ReportedWorkload.
type Fault struct {
	Name, Why                    string `json:",omitempty"`
	Invalid, Undelivered, Volume bool   `json:",omitempty"`
	Refusal                      string `json:"-"`
}

// Renewal is the last certificate that an agent was issued, and has not reported to this replica.
type Renewal struct {
	At      int64
	Overdue uint32
}

// PodHash is a hash of a pod's cluster and UID. It holds the result of csr.PodHash as an array, so that it can be a map
// key.
type PodHash [16]byte

// HashPod returns the hash of a pod, with the same bytes as csr.PodHash.
func HashPod(cluster, uid string) PodHash {
	text := append(make([]byte, 0, 128), "chancery pod\x00"...) // on the stack
	sum := sha256.Sum256(append(append(append(text, cluster...), 0), uid...))
	return PodHash(sum[:16])
}

// MarshalText implements encoding.TextMarshaler.
func (h PodHash) MarshalText() ([]byte, error) {
	return base64.RawStdEncoding.AppendEncode(nil, h[:]), nil
}

// UnmarshalText implements encoding.TextUnmarshaler.
func (h *PodHash) UnmarshalText(text []byte) error {
	data, err := base64.RawStdEncoding.AppendDecode(nil, text)
	if copy(h[:], data) != len(h) {
		return errors.New("invalid pod hash")
	}
	return err
}

// IssuerKey shortens an issuer's ID, which is a hash. It never returns 0.
func IssuerKey(id []byte) uint64 {
	var b [8]byte
	copy(b[:], id)
	return max(binary.BigEndian.Uint64(b[:]), 1)
}
