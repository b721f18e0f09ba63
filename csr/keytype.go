package csr

import (
	"crypto"
	"fmt"
	"slices"

	"google.golang.org/grpc/codes"

	"github.com/chancery-project/chancery/ca"
)

// checkKeyType asks a client for another key if it can generate the type of the issuer's SVIDs and has not. The answer
// comes from the issuer that would sign, so no agent switches before a rotation activates that issuer for its identity,
// and each one switches back in a rollback. Clients that offer no choice keep their keys.
func checkKeyType(i *ca.Issuer, key crypto.PublicKey, offered []string) *Denial {
	want := i.SVIDKeyType()
	if have, _ := ca.TypeOf(key); have == want || !slices.Contains(offered, string(want)) {
		return nil
	}
	return &Denial{
		Code: codes.FailedPrecondition, Reason: ReasonKeyType, keyType: string(want),
		Detail: fmt.Sprintf("SVIDs of issuer %s have %s keys; repeat the request with such a key", i.SKI(), want),
	}
}

// awaitsKey reports whether the client will repeat the request with another key. That is a step of an issuance, so it
// is not logged or counted as a refusal.
func (x *batchItem) awaitsKey() bool { return x.denial != nil && x.denial.Reason == ReasonKeyType }
