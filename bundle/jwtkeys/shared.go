package jwtkeys

import (
	"slices"
	"time"

	"github.com/chancery-project/chancery/ca/document"
	"github.com/chancery-project/chancery/health"
	"github.com/chancery-project/chancery/internal/clock"
)

// This file has what a CA of a fleet does about its own keys: it reports them, and waits until the others have them. A
// key has arrived once every other CA that is not silent has confirmed it.

const (
	// cloudKeys is the size of a key set that AWS and Azure accept.
	cloudKeys = 100
	// arrivalTime is how long a key may take to arrive. That includes the time until a lost cluster counts as silent.
	arrivalTime = document.SilentAfter + 5*time.Minute
)

// Reported returns the keys for the parent, the newest first, because the parent admits them in that order.
func Reported(s *document.DomainState) (all []document.ReportedJWTKey) {
	for _, k := range slices.Backward(s.JWTKeys) {
		if k.State == document.JWTTainted {
			k.Public = nil
		}
		all = append(all, document.ReportedJWTKey{ID: k.ID, Public: k.Public})
	}
	return all
}

// fromParent returns what the parent has sent about a key, or nil.
func fromParent(s *document.DomainState, id string) *document.SharedJWTKey {
	if s.Parent == nil {
		return nil
	}
	if i := slices.IndexFunc(s.Parent.JWTKeys, func(k document.SharedJWTKey) bool { return k.ID == id }); i >= 0 {
		return &s.Parent.JWTKeys[i]
	}
	return nil
}

// shares reports whether other CAs accept this one's tokens, and so need its next key. The parent sends all clusters
// the same state, so a cluster learns that it is included by finding one of its keys there.
func shares(s *document.DomainState, now time.Time) bool {
	if s.Parent != nil {
		return slices.ContainsFunc(s.JWTKeys, func(k document.JWTKey) bool {
			shared := fromParent(s, k.ID)
			return shared != nil && shared.JWK != nil
		})
	}
	return s.Hierarchy().DistributesJWTKeys() &&
		slices.ContainsFunc(s.Downstream, func(x document.DownstreamServer) bool { return x.Counts(now) })
}

// lacking names the CAs that may not have one of this CA's keys.
func lacking(s *document.DomainState, k *document.JWTKey, now time.Time) []string {
	switch shared := fromParent(s, k.ID); {
	case s.Parent == nil:
		return clustersBehind(s, k.Shared, now, awaited)
	case shared == nil:
		return []string{"the parent"}
	case shared.Pending:
		return []string{"other clusters"}
	}
	return nil
}

// lead returns how long a key waits after its arrival, for other CAs' agents and the readers of the parent's endpoints.
func lead(s *document.DomainState) time.Duration {
	if s.Parent == nil {
		return agentWait
	}
	return max(agentWait, s.Parent.JWTLead)
}

// expiry returns when the active key stops signing, even if its successor has not arrived.
func (c *Controller) expiry(s *document.DomainState, prepared *document.JWTKey) time.Time {
	at := prepared.Since.Add(arrivalTime + lead(s))
	if active := s.JWTKeys.In(document.JWTActive); active != nil && c.settings != nil {
		at = clock.Later(at, active.Since.Add(2*c.settings.keyLifetime))
	}
	return at
}

// awaitsFleet reports whether a prepared key must not replace the active one yet, because other CAs may lack it.
func (c *Controller) awaitsFleet(s *document.DomainState, k *document.JWTKey, now time.Time) bool {
	mayWait := k.State == document.JWTPrepared && shares(s, now) && now.Before(c.expiry(s, k))
	return mayWait && (k.Arrived.IsZero() || len(lacking(s, k, now)) > 0)
}

// mayArrive reports whether a prepared key is worth a moment's wait while no key is active. A cluster may then have no
// key in the parent's state that would show whether it is included.
func (c *Controller) mayArrive(s *document.DomainState, k *document.JWTKey, now time.Time) bool {
	if s.Parent == nil && c.env.Follows {
		return true
	}
	distributes := s.Parent == nil || len(s.Parent.JWTKeys) > 0 || s.Parent.JWTLead > 0
	return distributes && len(lacking(s, k, now)) > 0
}

// fleetStep returns the change that the state of the fleet calls for.
func (c *Controller) fleetStep(s *document.DomainState, now time.Time) step {
	for _, k := range s.JWTKeys.Published() {
		// The parent sends a tainted key without its JWK. The taint applies only if the parent records the key as this
		// cluster's: another cluster may have reported the same key before the parent had it.
		shared := fromParent(s, k.ID)
		taintedThere := shared != nil && shared.JWK == nil
		if taintedThere && (c.env.Cluster == "" || shared.Cluster == c.env.Cluster) {
			return step{taint, k.ID}
		}
	}
	if x := lapsed(s, c.env.Clock.Earliest(now)); x != nil {
		return step{withdraw, x.JWT.Published()[0]}
	}
	k := s.JWTKeys.In(document.JWTPrepared)
	if k == nil || !k.Arrived.IsZero() || s.JWTKeys.In(document.JWTActive) == nil {
		return step{}
	}
	if shares(s, now) && len(lacking(s, k, now)) == 0 {
		return step{arrive, k.ID}
	}
	return step{}
}

// unawareOfTaint names the CAs of the fleet that may still accept a tainted key.
func unawareOfTaint(s *document.DomainState, id string, now time.Time) []string {
	counts := (*document.DownstreamServer).Counts
	if shared := fromParent(s, id); shared != nil && shared.JWK != nil {
		return []string{"the parent"}
	} else if shared != nil {
		return []string{"other clusters"}
	}
	x := ownerOf(s, id)
	switch {
	case x == nil && s.Hierarchy().DistributesJWTKeys():
		return clustersBehind(s, s.TaintedAt, now, counts)
	case x == nil:
		return nil
	}
	names := clustersBehind(s, x.JWT.Changed, now, counts)
	owner := "cluster " + s.Downstream.Name(x)
	if x.JWT.Key(id).JWK != nil && x.Counts(now) && !slices.Contains(names, owner) {
		names = append(names, owner)
	}
	return names
}

// issuer returns the claim iss: this CA's own, or else its parent's.
func (c *Controller) issuer(s *document.DomainState) string {
	if c.settings.issuer == "" && s.Parent != nil {
		return s.Parent.JWTIssuer
	}
	return c.settings.issuer
}

// Problems returns the findings about the keys of a fleet.
func (c *Controller) Problems() []health.Finding {
	out := c.algorithmProblems()
	s := c.state()
	for i := range s.Downstream {
		if x := &s.Downstream[i]; x.JWT.Refused != "" {
			out = append(out, health.Found("jwt.refused", health.Warning, "cluster "+s.Downstream.Name(x),
				"has a JWT key that the fleet does not accept: %s", x.JWT.Refused))
		}
	}
	served := c.env.Readers > 0 || c.discoversFleet(s)
	if n := len(s.JWTKeys.Published()) + len(s.Hierarchy().FleetJWTKeys()); served && n > cloudKeys {
		out = append(out, health.Found("jwt.too-many-keys", health.Warning, "the JWT key set",
			"has %d keys, but AWS and Azure accept only %d", n, cloudKeys))
	}
	return out
}
