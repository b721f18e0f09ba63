package evidence

import (
	"github.com/chancery-project/chancery/api/chanceryv1"
	"github.com/chancery-project/chancery/api/syncwire"
	"github.com/chancery-project/chancery/health/delivered"
)

// connection says who is at the other end of a stream. Its address identifies the stream in reports.
type connection struct {
	identity string
	pod      string // as in Client.Pod
	remote   string
	origin   Origin
	opened   int64 // Unix nanoseconds
}

// maxClaimed bounds a count in an agent's report. No table has more rows.
const maxClaimed = 20_000

// workloadsOf returns the workloads of a report. It bounds all counts and texts, and keeps pods only for a node agent,
// and paths only for a machine.
func (c *connection) workloadsOf(m *chanceryv1.ConsumersState) (h delivered.Workloads) {
	w := m.GetWorkloads()
	named := c.origin.detailLimit()
	listed := w.GetListed()[:min(len(w.GetListed()), 10*named, syncwire.MaxWorkloads)]
	h.Omitted = uint32(len(w.GetListed())-len(listed)) + min(w.GetOmitted(), maxClaimed)
	h.Unobserved = min(w.GetUnobserved(), maxClaimed)
	h.Leases = make([]delivered.Lease, len(listed))
	for i, r := range listed {
		x := &h.Leases[i]
		x.Issuer = delivered.IssuerKey(r.GetIssuer())
		x.Overdue = uint32(r.GetOverdue())
		x.Expires = uint32(r.GetExpires())
		if c.origin.NodeAgent && r.GetPodUid() != "" {
			x.Pod = delivered.HashPod(c.origin.Cluster, r.GetPodUid())
		}
		if c.origin.Machine != "" {
			x.Path = shortenCopy(r.GetPath(), maxName)
		}
		if r.GetWhy() != "" {
			x.Fault = &delivered.Fault{Invalid: r.GetInvalid(), Undelivered: r.GetUndelivered(), Volume: r.GetVolume()}
		}
		if x.Fault != nil && i < named {
			x.Fault.Name = shortenCopy(r.GetName(), maxName)
			x.Fault.Why = shortenCopy(r.GetWhy(), maxWhy)
			x.Fault.Refusal = shortenCopy(r.GetRefusal(), maxName)
		}
	}
	if m := w.GetMounted(); m != nil && c.origin.NodeAgent && len(m.GetPods()) <= syncwire.MaxWorkloads {
		h.Mounted = make(map[delivered.PodHash]uint32, len(m.GetPods()))
		for uid, n := range m.GetPods() {
			h.Mounted[delivered.HashPod(c.origin.Cluster, uid)] = n
		}
	}
	return h
}
