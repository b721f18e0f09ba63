package sds

import (
	"testing"

	"github.com/chancery-project/chancery/trust"
)

func TestIdentitiesOfTheWorkloadAPIAreServedByName(t *testing.T) {
	ca := newCA(t, "example.org")
	plain := ca.identity("/ns/a/sa/b")
	named := ca.identity("/ns/a/sa/b")
	shop := ca.identity("/shop")
	v := &View{Identities: []*trust.Identity{plain}, Bundles: []*trust.Bundle{ca.bundle()}, Workload: new(View)}
	want(t, "an ID that may still come", v.Answer(nil, shop.ID.String()).Standing, AnswerPending)
	want(t, "the account's ID meanwhile", v.Answer(nil, plain.ID.String()).Identity, plain)

	v.Workload = &View{Identities: []*trust.Identity{shop, named}, Bundles: v.Bundles}
	want(t, "the default", v.Answer(nil, NameDefault).Identity, plain)
	want(t, "the account's ID", v.Answer(nil, plain.ID.String()).Identity, named)
	want(t, "the other ID", v.Answer(nil, shop.ID.String()).Identity, shop)
	want(t, "another pod's ID", v.Answer(nil, "spiffe://example.org/bank").Standing, AnswerUnknown)
}
