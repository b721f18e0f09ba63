package inspection

import (
	"maps"
	"slices"
	"sync"
	"time"

	"github.com/chancery-project/chancery/csr"
	"github.com/chancery-project/chancery/internal/collect"
	"github.com/chancery-project/chancery/rotate/evidence"
	"github.com/chancery-project/chancery/trust"
)

// Kinds of agents.
const (
	kindNode    = "node"
	kindSidecar = "sidecar"
	kindMachine = "machine"
)

const (
	maxIssued     = 200_000 // certificates in an issuedTable, and in the earlierTable
	sweepInterval = time.Minute
)

// workloadKey is a pod or a machine, and the kind of agent that serves it.
type workloadKey struct{ kind, name string } // name is the pod's hash, or the machine's name

type issuedCertificate struct {
	id     trust.ID
	leaf   evidence.Leaf
	issued time.Time
}

// issuedTable has, for each workload, the last certificate of each identity that its agent was issued.
type issuedTable struct {
	mu    sync.Mutex
	all   map[workloadKey][]issuedCertificate
	count int
	swept time.Time
}

// add records a certificate in place of an earlier one with the same path. A new identity is ignored if the table is
// full. At most once per sweepInterval, add drops the workloads whose certificates have all expired.
func (t *issuedTable) add(h workloadKey, c issuedCertificate) {
	t.mu.Lock()
	defer t.mu.Unlock()
	if c.issued.Sub(t.swept) > sweepInterval {
		t.swept = c.issued
		maps.DeleteFunc(t.all, func(_ workloadKey, all []issuedCertificate) bool {
			if slices.ContainsFunc(all, func(o issuedCertificate) bool { return o.leaf.NotAfter.After(c.issued) }) {
				return false
			}
			t.count -= len(all)
			return true
		})
	}
	all := t.all[h]
	if i := slices.IndexFunc(all, func(o issuedCertificate) bool { return o.id.Path() == c.id.Path() }); i >= 0 {
		all[i] = c
	} else if t.count < maxIssued {
		t.all = collect.Put(t.all, h, append(all, c))
		t.count++
	}
}

func (t *issuedTable) of(h workloadKey) []issuedCertificate {
	t.mu.Lock()
	defer t.mu.Unlock()
	return slices.Clone(t.all[h])
}

// IssuedToAgent records a certificate under its pod or machine. It ignores one that is bound to neither.
func (s *Service) IssuedToAgent(c csr.AgentCertificate) {
	h := workloadKey{kindSidecar, string(c.PodHash)}
	if c.NodeMode {
		h.kind = kindNode
	} else if c.Caller.Machine != "" {
		h = workloadKey{kindMachine, c.Caller.Machine}
	}
	if h.name != "" {
		s.issued.add(h, issuedCertificate{c.ID, c.Leaf, time.Now()})
	}
}
