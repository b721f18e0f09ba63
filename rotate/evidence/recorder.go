package evidence

import (
	"time"

	"github.com/chancery-project/chancery/health/delivered"
)

// Recorder enters issued certificates and the agents' reports in the ledger. Its methods are safe for concurrent use.
type Recorder struct {
	config   *Config
	table    *table
	lockouts *Lockouts
}

// Open returns the stream of an agent that authenticated as identity.
func (r *Recorder) Open(identity, remote string) *Stream {
	conn := connection{identity: identity, remote: remote, opened: time.Now().UnixNano()}
	return &Stream{config: r.config, table: r.table, conn: conn}
}

// ToAgent records a certificate issued to an agent with a table.
func (r *Recorder) ToAgent(identity string, id []byte, x Leaf) {
	r.ToAgentFrom(identity, id, nil, Origin{}, x)
}

// ToAgentFrom records a certificate issued to an agent with a table, and where that agent runs. pod is given as in
// Client.Pod. It returns once the agent is in the journal.
func (r *Recorder) ToAgentFrom(identity string, id, pod []byte, o Origin, x Leaf) {
	consumer := Agent(r.config.canonicalID(identity), id)
	r.table.record(consumer, x, func() string { return o.AgentName(identity) }, func(e *entry) {
		o.NodeAgent = o.NodeAgent || e.agent.origin.NodeAgent
		e.isAgent = true
		e.agent.identity = identity
		e.agent.origin = o
		e.setPod(pod)
		if e.lastExpiry() == 0 || x.Generation < e.minGeneration {
			e.minGeneration = x.Generation
		}
		issued := leaf{x.key(), uint32(x.NotAfter.Unix()), time.Now().UnixMilli()}
		e.addIssued(issued)
		if !e.agent.connected() {
			r.table.absent.renewed(agentHolder(identity, new(o), pod), issued)
		}
	})
}

// ToClient records a call from a client without a table, and its response. It returns once the client is in the
// journal.
func (r *Recorder) ToClient(c Client, x Leaf) {
	now := time.Now().UnixMilli()
	identity := c.Identity
	if !c.Exact {
		identity = r.config.canonicalID(identity)
	}
	consumer := c.consumer(identity)
	predecessor := uint64(0)
	if len(c.Pod) == 0 {
		consumer = bearerID(x.Serial)
		if c.Shown != "" {
			predecessor = bearerID(c.Shown)
			r.confirmDelivery(predecessor, now)
		}
	}
	if c.Caller == c.Identity {
		c.Caller = c.Identity // share the bytes
	}
	r.table.record(consumer, x, func() string { return "" }, func(e *entry) {
		e.recordResponse(c.Shown, x, now)
		e.client.predecessor = predecessor
		e.client.caller = &c
		e.client.latest = &x
		if c.Renews {
			e.client.renewer = &c
			r.lockouts.recovered(&c)
		}
		e.setPod(c.Pod)
	})
	// The client is no longer absent. But a full ledger may have given it no entry, so then its holder is updated
	// instead.
	r.table.absent.update(c.nameKey(), func(old *delivered.Holder) *delivered.Holder {
		if old != nil && r.table.isFull() { // it may have got no entry
			return clientHolder(new(delivered.Holder), &c, leaf{x.key(), uint32(x.NotAfter.Unix()), now})
		}
		return nil
	})
}

// confirmDelivery records that a bearer has presented its certificate, so the certificate that it renewed is no longer
// in use.
func (r *Recorder) confirmDelivery(consumer uint64, now int64) {
	s := r.table.shard(consumer)
	s.mu.Lock()
	e := s.all[consumer]
	if e == nil { // another replica issued it
		s.mu.Unlock()
		return
	}
	e.minGeneration = e.client.lastGeneration
	e.client.confirmedAt = e.client.respondedAt
	predecessor := e.client.predecessor
	last := e.client.lastGeneration
	sent := e.client.respondedAt
	keep := e.lastExpiry()
	s.mu.Unlock()
	if predecessor == 0 {
		return
	}
	s = r.table.shard(predecessor)
	s.mu.Lock()
	defer s.mu.Unlock()
	if e = s.all[predecessor]; e == nil { // another replica issued it, and may list it as lagging
		e = r.table.add(s, predecessor, "")
	}
	if e != nil {
		e.minGeneration = last
		e.client.lastGeneration = last
		e.client.confirmedAt = sent
		e.issued = nil
		e.keepUntil = max(e.keepUntil, keep)
	}
}
