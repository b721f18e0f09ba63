package document

import (
	"cmp"
	"slices"
	"time"
)

// Hierarchy is a CA's place in a fleet: the parent above it, or the clusters below it.
type Hierarchy struct {
	Parent     *Parent // nil unless the CA follows one
	Downstream DownstreamServers
	Fleet      Fleet
	ownKeys    JWTKeys
}

// CRLs returns the CRLs from the parent and from the downstream servers. An issuer may occur more than once.
func (h Hierarchy) CRLs() (all []IssuerCRL) {
	if h.Parent != nil {
		all = append(all, h.Parent.CRLs...)
	}
	for i := range h.Downstream {
		all = append(all, h.Downstream[i].CRLs...)
	}
	return all
}

// NeedsIntermediate reports whether a cluster may ask this CA for issuers.
func (h Hierarchy) NeedsIntermediate(now time.Time) bool {
	return h.Parent == nil && slices.ContainsFunc(h.Downstream, func(x DownstreamServer) bool {
		// A cluster from the config has no Join.
		admitted := x.Join == nil || x.Join.Admits(now)
		return (x.Forgotten.IsZero() && admitted) || x.Counts(now)
	})
}

// SharesJWTKeys reports whether the whole fleet accepts the JWT keys of a downstream server, which may be nil.
func (h Hierarchy) SharesJWTKeys(x *DownstreamServer) bool {
	return x != nil && x.Forgotten.IsZero() && cmp.Or(x.JWTKeys, h.Fleet.JWTKeys) == Shared
}

// DistributesJWTKeys reports whether this CA is a parent that sends JWT keys to its clusters.
func (h Hierarchy) DistributesJWTKeys() bool {
	return slices.ContainsFunc(h.Downstream, func(x DownstreamServer) bool {
		return h.Fleet.JWTKeys == Shared || x.JWTKeys == Shared
	})
}

// TakesJWTKeys reports whether the fleet accepts a server's keys now. It does not while the cluster's join permission
// is unused. So the keys of a cluster that an admin has added again are removed at once, because its former CA can no
// longer report a taint.
func (h Hierarchy) TakesJWTKeys(x *DownstreamServer) bool {
	return h.SharesJWTKeys(x) && (x.Join == nil || x.Join.Joined())
}

// FleetJWTKeys returns the keys of the other CAs of the fleet that belong in this CA's bundles.
func (h Hierarchy) FleetJWTKeys() (all []SharedJWTKey) {
	if h.Parent != nil {
		for _, k := range h.Parent.JWTKeys {
			if k.JWK != nil && h.ownKeys.Get(k.ID) == nil { // this CA knows first when one of its own is tainted
				all = append(all, k)
			}
		}
	}
	for i := range h.Downstream {
		x := &h.Downstream[i]
		for _, k := range x.JWT.Keys {
			if !k.Tainted && h.TakesJWTKeys(x) {
				all = append(all, SharedJWTKey{ID: k.ID, Cluster: x.Cluster, JWK: k.JWK, Added: k.Added})
			}
		}
	}
	return all
}
