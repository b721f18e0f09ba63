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

// confirm records this replica's confirmations in the document: that its agents have the prepared key and it can sign
// with that, and that it no longer signs with a retiring key. The keys of doc must have been published.
func (c *Controller) confirm(ctx context.Context, doc *document.Document) error {
	if c.env.Clock.MayLead() != nil { // a confirmation stores a time that the leader waits for
		return nil
	}
	state := c.stateOf(doc)
	self := c.env.Authority.ReplicaName()
	delivered := ""
	var err error
	if k := state.JWTKeys.In(document.JWTPrepared); k != nil && !slices.Contains(k.Replicas, self) && c.agentsHave(k) {
		if _, err = c.open(k); err == nil {
			delivered = k.ID
		}
	}
	// Try it on a copy first, so that the store is written only if something changes.
	if !c.confirmKeys(&document.DomainState{JWTKeys: cloneKeys(state.JWTKeys)}, delivered) {
		return err
	}
	return c.env.Authority.Change(ctx, func(next *document.Document) error {
		// next derives from the loaded document, so Active no longer returns a key that is retiring in it.
		if !c.confirmKeys(c.stateOf(next), delivered) {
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
func (c *Controller) agentsHave(k *document.JWTKey) bool {
	if c.prepared.id != k.ID {
		c.prepared = sighting{k.ID, c.published.Load().since, time.Now()}
	}
	return c.env.Agents.JWTBehind(c.prepared.version) == 0 || time.Since(c.prepared.at) >= agentWait
}

// confirmKeys adds this replica's confirmations and token lifetime to a state, and reports whether that changed it.
// delivered is the ID of the prepared key that the agents have, or "". A confirmation extends the key's Until: for a
// prepared key until caches have it, and for a retiring key until its last token has expired.
func (c *Controller) confirmKeys(s *document.DomainState, delivered string) (changed bool) {
	self := c.env.Authority.ReplicaName()
	now := time.Now().UTC()
	for i := range s.JWTKeys {
		k := &s.JWTKeys[i]
		if ttl := c.settings.LongestTTL(); k.TTL < ttl && (k.State == document.JWTActive || k.ID == delivered) {
			k.TTL = ttl
			changed = true
		}
		var until time.Time
		switch {
		case slices.Contains(k.Replicas, self):
			continue
		case k.State == document.JWTPrepared && k.ID == delivered:
			until = now.Add(c.cacheTime())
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

// cacheTime is how long the readers of this replica's endpoints need to get a new key.
func (c *Controller) cacheTime() time.Duration {
	if s := c.settings; s != nil && s.issuer != "" {
		return max(c.env.Readers, cachePeriods*s.maxAge)
	}
	return c.env.Readers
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
