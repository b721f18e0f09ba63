package document

import (
	"encoding/json"
	"slices"
	"time"

	"github.com/chancery-project/chancery/internal/collect"
)

// This file has the JWT keys that the CAs of a fleet share. Package jwtkeys
// describes the protocol.

// ReportedJWTKey is one of a cluster's own keys, as it tells its parent.
type ReportedJWTKey struct {
	ID     string `json:"id"`
	Public []byte `json:"public,omitempty"` // PKIX; absent if the key is tainted
}

// ClusterJWT is the parent's record of a cluster's JWT keys.
type ClusterJWT struct {
	Keys    []ClusterJWTKey `json:"keys,omitempty"`    // oldest first
	Changed uint64          `json:"changed,omitempty"` // the document version that last changed the published ones
	Refused string          `json:"refused,omitempty"` // why a reported key is missing
}

// ClusterJWTKey is a key that a cluster has reported.
type ClusterJWTKey struct {
	ID string `json:"id"`
	// JWK is the public key, without the JWK parameter "use". A tainted key keeps it for as long as the cluster does
	// not know of the taint.
	JWK     json.RawMessage `json:"jwk,omitempty"`
	Added   time.Time       `json:"added,omitzero"`
	Tainted bool            `json:"tainted,omitempty"`
	Until   time.Time       `json:"until,omitzero"` // when it is removed; zero while the cluster reports it
}

// SharedJWTKey is a key of the fleet, as the parent tells its clusters.
type SharedJWTKey struct {
	ID      string          `json:"id"`
	Cluster string          `json:"cluster,omitempty"` // empty for the parent
	JWK     json.RawMessage `json:"jwk,omitempty"`     // without "use"; absent if the key is tainted
	Added   time.Time       `json:"added,omitzero"`
	Pending bool            `json:"pending,omitempty"` // some CA of the fleet may lack the key, or its taint
}

// Key returns the key with an ID, or nil.
func (j *ClusterJWT) Key(id string) *ClusterJWTKey {
	return collect.FindPointer(j.Keys, func(k *ClusterJWTKey) bool { return k.ID == id })
}

// Published returns the IDs of the keys that are not tainted.
func (j *ClusterJWT) Published() (ids []string) {
	for _, k := range j.Keys {
		if !k.Tainted {
			ids = append(ids, k.ID)
		}
	}
	return ids
}

// Withdraw removes the keys that are not tainted. The cluster may report them again.
func (j *ClusterJWT) Withdraw() {
	j.Keys = slices.DeleteFunc(j.Keys, func(k ClusterJWTKey) bool { return !k.Tainted })
	j.Refused = ""
}

// recordSharedJWTKeys runs at the end of each change; before is the previous state, or nil. It removes the keys that
// the fleet no longer accepts, records the versions that the clusters must confirm, and raises the sequence number of
// the bundles if the fleet's keys have changed.
func recordSharedJWTKeys(s, before *DomainState, version uint64) {
	if before == nil {
		return
	}
	records := make(map[[2]string]*DownstreamServer, len(before.Downstream))
	for i := range before.Downstream {
		x := &before.Downstream[i]
		records[[2]string{x.Cluster, x.Account}] = x
	}
	for i := range s.Downstream {
		x := &s.Downstream[i]
		earlier := records[[2]string{x.Cluster, x.Account}]
		if !s.Hierarchy().TakesJWTKeys(x) {
			x.JWT.Withdraw()
		}
		// A cluster whose keys have just become shared gets a new revision, because it answers that with a report,
		// which carries its keys.
		newlyShared := earlier != nil && s.Hierarchy().SharesJWTKeys(x) && !before.Hierarchy().SharesJWTKeys(earlier)
		keysChanged := len(x.JWT.Keys) > 0
		if earlier != nil {
			keysChanged = !slices.Equal(earlier.JWT.Published(), x.JWT.Published())
		}
		if newlyShared || keysChanged {
			x.JWT.Changed = version
		}
	}
	for i := range s.JWTKeys {
		if k := &s.JWTKeys[i]; k.Shared == 0 && k.State != JWTTainted && s.Hierarchy().DistributesJWTKeys() {
			k.Shared = version
		}
	}
	sameKey := func(a, b SharedJWTKey) bool { return a.ID == b.ID }
	if !slices.EqualFunc(before.Hierarchy().FleetJWTKeys(), s.Hierarchy().FleetJWTKeys(), sameKey) {
		s.JWTChanges++
	}
}

// ForgetJWTKeys clears the fields about JWT-SVIDs that the parent has sent.
func (p *Parent) ForgetJWTKeys() {
	p.JWTKeys = nil
	p.JWTIssuer = ""
	p.JWTLead = 0
}
