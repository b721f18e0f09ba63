package csr

import (
	"fmt"
	"slices"

	"google.golang.org/grpc/codes"

	"github.com/chancery-project/chancery/ca"
)

// checkKeyType asks a client for another key if it can generate a better type than it has sent. The answer depends on
// the issuer that would sign, so no agent switches to ML-DSA before a rotation activates that issuer for its identity,
// and each one switches back in a rollback. Clients that offer no choice keep their keys.
func (o *order) checkKeyType(offered []string) *Denial {
	want := o.bestKeyType(offered)
	if have, _ := ca.TypeOf(o.Request.PublicKey); want == "" || have == want {
		return nil
	}
	return &Denial{
		Code: codes.FailedPrecondition, Reason: ReasonKeyType, keyType: string(want),
		Detail: fmt.Sprintf("SVIDs of %s have %s keys; repeat the request with such a key", o.id, want),
	}
}

// bestKeyType returns the first offered type of these: the workload's choice, the issuer's ML-DSA type, and those of
// the profile. It returns "" if there is none.
func (o *order) bestKeyType(offered []string) ca.KeyType {
	offers := func(t ca.KeyType) bool { return t != "" && slices.Contains(offered, string(t)) }
	if offers(o.terms.KeyType) {
		return o.terms.KeyType
	}
	if t := o.by.Issuer().SVIDKeyType(); t.PostQuantum() && offers(t) {
		return t
	}
	return o.Profile.FirstKeyType(offers)
}

// awaitsKey reports whether the client will repeat the request with another key. That is a step of an issuance, so it
// is not logged or counted as a refusal.
func (r *result) awaitsKey() bool { return r.denial != nil && r.denial.Reason == ReasonKeyType }
