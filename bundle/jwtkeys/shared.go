package jwtkeys

import (
	"slices"
	"time"

	"github.com/chancery-project/chancery/ca/document"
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

// expiry returns when the active key stops signing, even if its successor has not arrived. settings may be nil.
func expiry(settings *Settings, s *document.DomainState, prepared *document.JWTKey) time.Time {
	at := prepared.Since.Add(arrivalTime + lead(s))
	if active := s.JWTKeys.In(document.JWTActive); active != nil && settings != nil {
		at = clock.Later(at, active.Since.Add(2*settings.keyLifetime))
	}
	return at
}

// awaitsFleet reports whether a prepared key must not replace the active one yet, because other CAs may lack it.
func awaitsFleet(settings *Settings, s *document.DomainState, k *document.JWTKey, now time.Time) bool {
	mayWait := k.State == document.JWTPrepared && shares(s, now) && now.Before(expiry(settings, s, k))
	return mayWait && (k.Arrived.IsZero() || len(lacking(s, k, now)) > 0)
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
