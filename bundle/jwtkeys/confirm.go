package jwtkeys

import (
	"context"
	"slices"
	"time"

	"github.com/chancery-project/chancery/ca/document"
	"github.com/chancery-project/chancery/ca/replica"
	"github.com/chancery-project/chancery/internal/clock"
)

const (
	// agentWait is how long a replica waits for its agents to acknowledge a prepared key.
	agentWait = 30 * time.Second
	// maxLeeway is the allowance for clock skew after a token's expiry. It is the TTL if that is shorter.
	maxLeeway = time.Minute
)

// confirmer records in the document what this replica knows of the keys, for which the leader waits. Only
// Controller.Run uses it.
type confirmer struct {
	authority  Authority
	agents     Agents
	clock      *clock.Monitor
	keys       *keyMaker
	publisher  *publisher
	longestTTL time.Duration // of this replica's tokens; 0 if it signs none
	cacheTime  time.Duration // see the function of that name

	prepared sighting
}

// sighting says when this replica first sent a prepared key to its agents, and in which version.
type sighting struct {
	id      string
	version uint64
	at      time.Time
}

// confirm records this replica's confirmations in the document: that its agents have the prepared key and it can sign
// with that, and that it no longer signs with a retiring key. The keys of doc must have been published.
func (c *confirmer) confirm(ctx context.Context, doc *document.Document) error {
	if c.clock.MayLead() != nil { // a confirmation stores a time that the leader waits for
		return nil
	}
	state := stateOf(c.authority, doc)
	self := c.authority.ReplicaName()
	delivered := ""
	var err error
	if k := state.JWTKeys.In(document.JWTPrepared); k != nil && !slices.Contains(k.Replicas, self) && c.agentsHave(k) {
		if _, err = c.keys.open(k); err == nil {
			delivered = k.ID
		}
	}
	// Try it on a copy first, so that the store is written only if something changes.
	if !c.confirmKeys(&document.DomainState{JWTKeys: cloneKeys(state.JWTKeys)}, delivered) {
		return err
	}
	return c.authority.Change(ctx, func(next *document.Document) error {
		// next derives from the loaded document, so Active no longer returns a key that is retiring in it.
		if !c.confirmKeys(stateOf(c.authority, next), delivered) {
			return replica.ErrUnchanged
		}
		return nil
	})
}

// cloneKeys returns a copy whose Replicas can be appended to.
func cloneKeys(keys []document.JWTKey) []document.JWTKey {
	keys = slices.Clone(keys)
	for i := range keys {
		keys[i].Replicas = slices.Clip(keys[i].Replicas)
	}
	return keys
}

// agentsHave reports whether the connected agents have acknowledged a prepared key, or have had enough time.
func (c *confirmer) agentsHave(k *document.JWTKey) bool {
	if c.prepared.id != k.ID {
		c.prepared = sighting{k.ID, c.publisher.published.Load().since, time.Now()}
	}
	return c.agents.JWTBehind(c.prepared.version) == 0 || time.Since(c.prepared.at) >= agentWait
}

// confirmKeys adds this replica's confirmations and token lifetime to a state, and reports whether that changed it.
// delivered is the ID of the prepared key that the agents have, or "". A confirmation extends the key's Until: for a
// prepared key until caches have it, and for a retiring key until its last token has expired.
func (c *confirmer) confirmKeys(s *document.DomainState, delivered string) (changed bool) {
	self := c.authority.ReplicaName()
	now := time.Now().UTC()
	for i := range s.JWTKeys {
		k := &s.JWTKeys[i]
		if k.TTL < c.longestTTL && (k.State == document.JWTActive || k.ID == delivered) {
			k.TTL = c.longestTTL
			changed = true
		}
		var until time.Time
		switch {
		case slices.Contains(k.Replicas, self):
			continue
		case k.State == document.JWTPrepared && k.ID == delivered:
			until = now.Add(c.cacheTime)
		case k.State == document.JWTRetiring:
			until = now.Add(k.TTL + min(k.TTL, maxLeeway))
		default:
			continue
		}
		k.Replicas = append(k.Replicas, self)
		changed = true
		k.Until = clock.Later(k.Until, until)
	}
	return changed
}

// cacheTime is how long the readers of this replica's endpoints need to get a new key. s may be nil.
func cacheTime(s *Settings, readers time.Duration) time.Duration {
	if s != nil && s.issuer != "" {
		return max(readers, cachePeriods*s.maxAge)
	}
	return readers
}

// unconfirmed returns the live replicas that a prepared or retiring key waits for.
func unconfirmed(doc *document.Document, k *document.JWTKey) (names []string) {
	if k.State != document.JWTPrepared && k.State != document.JWTRetiring {
		return nil
	}
	for _, l := range doc.Live() {
		if !slices.Contains(k.Replicas, l.Replica) {
			names = append(names, l.Replica)
		}
	}
	return names
}
