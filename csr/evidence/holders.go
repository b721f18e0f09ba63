package evidence

import (
	"crypto/sha256"
	"encoding/base64"
	"errors"
	"time"

	"github.com/chancery-project/chancery/api/chanceryv1"
	"github.com/chancery-project/chancery/internal/api/syncwire"
	"github.com/chancery-project/chancery/internal/enforcement"
)

// This file has what the ledger knows about the SVIDs that workloads were delivered. No gate depends on it.

// Holder is an agent, or one identity of a client without an agent. Its fields are stored.
type Holder struct {
	// Key is the same at every replica. That of an agent stands for its node, machine or pod, so it outlasts its table.
	Key     uint64
	Agent   *Origin              `json:",omitempty"` // nil for a client
	Client  enforcement.Enforcer `json:",omitempty"`
	Cluster string               `json:",omitempty"`
	Pod     PodHash              `json:",omitzero"` // zero for a node agent and a machine
	// Identity is that of an agent, or the one that a ztunnel has asked for.
	Identity string `json:",omitempty"`

	At        int64   // of its last report or certificate, in milliseconds; 0 if that is unknown
	Connected bool    `json:"-"`
	Renewal   Renewal `json:",omitzero"`
	Workloads
}

// Workloads are those behind a holder.
type Workloads struct {
	Leases []Lease `json:",omitempty"` // the worst first
	// Omitted counts the workloads that are no worse than the last lease, and Unobserved those that cannot be judged.
	Omitted, Unobserved uint32 `json:",omitempty"`
}

// Lease is the SVID that one workload was delivered. Its times are Unix seconds, and 0 if it has no valid one.
type Lease struct {
	Pod     PodHash `json:"P,omitzero"` // if the holder is a node agent
	Issuer  uint64  `json:"I"`          // see IssuerKey
	Overdue uint32  `json:"O"`
	Expires uint32  `json:"E"`
	Fault   *Fault  `json:"F,omitempty"`
}

// Fault is an agent's claim that a workload lacks a current SVID; see chanceryv1.ReportedWorkload.
type Fault struct {
	Name, Why                    string `json:",omitempty"`
	Invalid, Undelivered, Volume bool   `json:",omitempty"`
}

// Renewal is the last certificate that an agent was issued while it had no stream to this replica.
type Renewal struct {
	At      int64
	Overdue uint32
}

// PodHash is the form of csr.PodHash that can be compared.
type PodHash [16]byte

// HashPod computes csr.PodHash.
func HashPod(cluster, uid string) PodHash {
	sum := sha256.Sum256([]byte("chancery pod\x00" + cluster + "\x00" + uid))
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

// IssuerKey returns the Lease.Issuer of an issuer's ID in hex.
func IssuerKey(id string) uint64 { return Leaf{Issuer: id}.key() }

func overdue(at int64, until uint32) uint32 {
	end := time.Unix(int64(until), 0)
	if at == 0 {
		return until
	}
	return uint32(syncwire.Overdue(end, end.Sub(time.UnixMilli(at))).Unix())
}

// agentHolder returns an agent's holder without its workloads. pod is given as in Client.Pod.
func agentHolder(identity string, o *Origin, pod []byte) Holder {
	h := Holder{Agent: o, Cluster: o.Cluster, Identity: identity, Key: podKey(pod)}
	if o.Machine != "" || o.NodeAgent {
		h.Key = hash("holder", o.Cluster, o.Node, o.MachineUID)
	} else {
		copy(h.Pod[:], pod)
	}
	return h
}

// holder returns that of a report on an open stream. It refers to the stream.
func (x *report) holder() Holder {
	h := agentHolder(x.stream.identity, &x.stream.origin, []byte(x.stream.pod))
	h.At = x.at
	h.Workloads = x.workloads
	return h
}

// workloadsOf returns the workloads of a report.
func (s *Stream) workloadsOf(m *chanceryv1.ConsumersState, programs []program) (h Workloads) {
	w := m.GetWorkloads()
	if w == nil {
		return olderWorkloads(m, programs)
	}
	named := s.origin.detailLimit()
	listed := w.GetListed()[:min(len(w.GetListed()), 10*named, syncwire.MaxWorkloads)]
	h.Omitted = uint32(len(w.GetListed())-len(listed)) + min(w.GetOmitted(), maxClaimed)
	h.Unobserved = min(w.GetUnobserved(), maxClaimed)
	h.Leases = make([]Lease, len(listed))
	for i, r := range listed {
		x := &h.Leases[i]
		*x = Lease{Issuer: issuerKey(r.GetIssuer()), Overdue: uint32(r.GetOverdue()), Expires: uint32(r.GetExpires())}
		if s.origin.NodeAgent && r.GetPodUid() != "" {
			x.Pod = HashPod(s.origin.Cluster, r.GetPodUid())
		}
		if r.GetWhy() != "" {
			x.Fault = &Fault{Invalid: r.GetInvalid(), Undelivered: r.GetUndelivered(), Volume: r.GetVolume()}
		}
		if x.Fault != nil && i < named {
			x.Fault.Name = shortenCopy(r.GetName(), maxName)
			x.Fault.Why = shortenCopy(r.GetWhy(), maxWhy)
		}
	}
	return h
}

// maxClaimed bounds a count in an agent's report. No table has more rows.
const maxClaimed = 20_000

// olderWorkloads returns what an agent up to 0.7.0 reports, which is only its connected consumers that lack an SVID.
func olderWorkloads(m *chanceryv1.ConsumersState, programs []program) (h Workloads) {
	for _, p := range programs {
		lacks := p.failure == syncwire.Undelivered || p.failure == syncwire.Unserved
		if lacks && p.name != syncwire.TheAgent {
			f := &Fault{Name: p.name, Why: p.why, Invalid: p.failure == syncwire.Unserved, Undelivered: true}
			h.Leases = append(h.Leases, Lease{Fault: f})
		}
	}
	h.Unobserved = uint32(max(0, int(min(m.GetConsumers(), maxClaimed))-len(h.Leases)))
	return h
}

// clientHolder sets h to the holder of a client's certificate. It reuses h.Leases.
func clientHolder(h *Holder, c *Client, x leaf) *Holder {
	lease := Lease{Issuer: x.issuer, Overdue: overdue(x.at, x.until), Expires: x.until}
	*h = Holder{
		Key: c.nameKey(), Client: enforcement.OfClient(c.API, c.Caller, c.Identity), Cluster: c.Cluster, At: x.at,
		Workloads: Workloads{Leases: append(h.Leases[:0], lease)},
	}
	copy(h.Pod[:], c.Pod)
	if h.Client == enforcement.Ztunnel {
		h.Identity = c.Identity
	}
	return h
}

// lastResponse returns the certificate of a client's last call. It is unknown for one that was recovered from the
// journal, which is among the absent holders.
func (e *entry) lastResponse() (_ leaf, known bool) {
	if e.client == nil || e.latest == nil {
		return leaf{}, false
	}
	return leaf{e.latest.key(), uint32(e.latest.NotAfter.Unix()), e.respondedAt}, true
}

// eachOpenReport visits the reports of an agent's open streams. A stand-in's would repeat them.
func (e *entry) eachOpenReport(visit func(*report)) {
	for i := range e.reports {
		if x := &e.reports[i]; x.stream != nil && !e.standIn {
			visit(x)
		}
	}
}

// Holders visits the agents and the clients that renew, also after their certificates have expired. Several may have
// one key. visit must not block, call the ledger, or keep or change its argument.
func (l *Ledger) Holders(visit func(*Holder)) {
	var client, agent Holder
	l.each(func(_ uint64, e *entry) {
		if x, known := e.lastResponse(); known {
			visit(clientHolder(&client, e.client, x))
		}
		e.eachOpenReport(func(x *report) {
			agent = x.holder()
			agent.Connected = true
			visit(&agent)
		})
	})
	for shard := range shards {
		for _, h := range l.absent.list(shard) {
			visit(h)
		}
	}
}

// Unrecorded returns the last time at which this replica may have issued a valid certificate that it has no record of.
// It is zero if there is none.
func (l *Ledger) Unrecorded(now time.Time) time.Time {
	l.mu.Lock()
	defer l.mu.Unlock()
	switch {
	case !l.inherited && l.config.Board != nil, now.Unix() < l.overflowExpiry.Load():
		return now
	case now.Before(l.unlisted()):
		return l.start
	}
	return time.Time{}
}
