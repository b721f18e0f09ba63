package document

import (
	"cmp"
	"slices"
	"strings"

	"github.com/chancery-project/chancery/internal/collect"
)

// A fleet is a parent CA together with its downstream clusters. This file has what the parent stores about the fleet as
// a whole.

// Sharing is an admin's choice whether JWT keys or federated bundles apply in the whole fleet. It is empty if nobody
// has chosen.
type Sharing string

// The choices.
const (
	Shared   Sharing = "shared"
	Separate Sharing = "separate"
)

// Fleet holds a parent's choices for all of its clusters. Without a choice, a fleet shares nothing,
// because both choices widen whom a cluster trusts.
type Fleet struct {
	JWTKeys    Sharing `json:"jwtKeys,omitempty"`    // the default of DownstreamServer.JWTKeys
	Federation Sharing `json:"federation,omitempty"` // whether the clusters inherit the parent's federated bundles
	// Retired holds the fingerprints of the credentials of clusters whose records are gone. They are separated by
	// spaces, oldest first.
	Retired string `json:"retired,omitempty"`
}

// maxRetired limits Fleet.Retired.
const maxRetired = 1000

// Retire adds the credentials of a join permission, which may be nil, to Retired, so that they are still refused after
// the cluster's record is gone. A copy of that cluster could otherwise return when the original joins again.
func (f *Fleet) Retire(j *DownstreamJoin) {
	if j == nil {
		return
	}
	all := strings.Fields(f.Retired)
	for pin := range strings.FieldsSeq(j.Replaced + " " + j.Pin) {
		all = collect.AppendNew(all, pin)
	}
	f.Retired = strings.Join(all[max(len(all)-maxRetired, 0):], " ")
}

// Refuses reports whether a credential with this fingerprint was retired.
func (f Fleet) Refuses(pin string) bool { return slices.Contains(strings.Fields(f.Retired), pin) }

// BeginFleet makes sharing the default if this CA is about to get its first cluster. It keeps an admin's choices.
func (d *Document) BeginFleet(s *DomainState) {
	if len(s.Downstream)+len(s.DownstreamIssuers) == 0 {
		s.Fleet.JWTKeys = cmp.Or(s.Fleet.JWTKeys, Shared)
		s.Fleet.Federation = cmp.Or(s.Fleet.Federation, Shared)
	}
}
