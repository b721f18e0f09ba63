package console

import (
	"context"
	"strings"
	"testing"
	"time"

	"google.golang.org/protobuf/types/known/timestamppb"

	"github.com/chancery-project/chancery/api/adminv1"
	"github.com/chancery-project/chancery/api/chanceryv1"
)

// noRegistrations is the service of a CA without any.
type noRegistrations struct {
	adminv1.UnimplementedRegistrationsServer
}

func (noRegistrations) ListRegistrations(
	context.Context, *adminv1.ListRegistrationsRequest,
) (*adminv1.ListRegistrationsResponse, error) {
	return new(adminv1.ListRegistrationsResponse), nil
}

func TestAMigrationKeepsOneIdentityUnderBothNames(t *testing.T) {
	moved := inUse("x/moved", 1, time.Hour)
	moved.SpiffeId = "spiffe://new.example/products"
	r := &fakeReplica{Name: "a", Live: "a", NewDomain: "new.example", registrations: noRegistrations{},
		identities:  []*adminv1.IdentityInUse{moved, inUse("x/stays", 2, time.Hour)},
		revocations: new(chanceryv1.ListRevocationsResponse),
		refusals:    []*adminv1.RecentRefusal{{Detail: "spiffe://example.org/web is revoked", Last: timestamppb.Now()}}}
	get := browse(t, r.serve(t))

	get("pod?name=/products", "Identity spiffe://new.example/products", "a certificate for it is in use")
	get("pod?name=/web", "Identity spiffe://example.org/web", "a certificate for it is in use")
	get("pod?name=spiffe://example.org/products", "is in use, with the name spiffe://new.example/products")
	get("pod?name=spiffe://stranger.example/products", "no connected agent or client has a certificate for it")

	get("refusals?q=spiffe://new.example/web", "1–1 of 1")
	get("refusals?q=spiffe://stranger.example/web", "No refusal matches")

	if body := get("identities", "spiffe://example.org/web"); strings.Contains(body, `class="implied"`) {
		t.Errorf("a bare path could be in either trust domain:\n%s", body)
	}
}
