package sds

import (
	"slices"
	"strings"
	"testing"

	"github.com/spiffe/go-spiffe/v2/proto/spiffe/workload"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/metadata"

	"github.com/chancery-project/chancery/api/delivery"
	"github.com/chancery-project/chancery/sds/consumers"
	"github.com/chancery-project/chancery/sds/socket"
	"github.com/chancery-project/chancery/trust"
)

// fetchDetails opens a FetchX509SVID stream and returns a function that receives the next response's details.
func (a *agent) fetchDetails(headers ...string) func() *delivery.DeliveryDetails {
	ctx := metadata.AppendToOutgoingContext(a.context(), append(headers, socket.SecurityHeader, "true")...)
	stream, err := workload.NewSpiffeWorkloadAPIClient(a.conn).FetchX509SVID(ctx, &workload.X509SVIDRequest{})
	must(a.t, err)
	return func() *delivery.DeliveryDetails {
		r, err := stream.Recv()
		must(a.t, err)
		return delivery.DetailsOf(r)
	}
}

func TestInvariant4OnlyAcknowledgedResponsesCount(t *testing.T) {
	old := newCA(t, "old.example")
	next := newCA(t, "new.example")
	view := func(id *trust.Identity, b *trust.Bundle, generation uint64) View {
		return View{Identities: []*trust.Identity{id}, Generation: generation,
			Bundles: []*trust.Bundle{b.WithGeneration(generation), newCA(t, "partner.example").bundle()}}
	}
	first := view(old.identity("/web"), old.bundle(), 1)
	box := newBox(&first)
	table := openTable(t, t.TempDir())
	a := start(t, withTable(box, table))
	answer := func(d *delivery.DeliveryDetails, failure string) error {
		_, err := delivery.NewDeliveryClient(a.conn).Acknowledge(a.context(),
			&delivery.AcknowledgeRequest{Receipt: d.GetReceipt(), Error: failure})
		return err
	}
	reaches := func(generation uint64) {
		t.Helper()
		waitState(t, table, "the generation", generation, func(s consumers.State) bool { return s.Generation == generation })
	}
	receive := a.fetchDetails(delivery.Header, "true")
	one := receive()
	want(t, "generation before the first ACK", table.State(1).Generation, 0)
	must(t, answer(one, ""))
	reaches(1)

	second := view(old.identity("/web"), line(t, old, next.bundle()), 2)
	box.set(second)
	two := receive()
	if !slices.Equal(two.GetLocalDomains(), []string{"old.example", "new.example"}) {
		t.Errorf("local trust domains: %v", two.GetLocalDomains())
	}
	wantCode(t, answer(one, ""), codes.NotFound, "latest response")
	wantCode(t, answer(nil, ""), codes.NotFound, "latest response")
	want(t, "generation after delivery alone", table.State(2).Generation, 1)

	must(t, answer(two, "disk full"))
	if s := table.State(2); s.Generation != 0 || len(lagging(s, 2)) != 1 || !strings.Contains(lagging(s, 2)[0].Why, "disk full") {
		t.Errorf("after a NACK: %+v", s)
	}
	must(t, answer(two, ""))
	reaches(2)

	// A generation that changes nothing in the response needs no ACK.
	second.Bundles = []*trust.Bundle{second.Bundles[0].WithGeneration(3), second.Bundles[1]}
	second.Generation = 3
	box.set(second)
	reaches(3)
}

func TestDeliveryDetailsAreSentOnlyOnRequest(t *testing.T) {
	ca := newCA(t, "old.example")
	box := newBox(&View{Identities: []*trust.Identity{ca.identity("/web")}, Bundles: []*trust.Bundle{ca.bundle()}})
	if d := start(t, Config{Attest: box.attest}).fetchDetails()(); d != nil {
		t.Errorf("got %v", d)
	}
}
