package registrations

import (
	"context"
	"fmt"
	"time"

	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"
	"google.golang.org/protobuf/types/known/timestamppb"

	"github.com/chancery-project/chancery/admin/access"
	"github.com/chancery-project/chancery/api/adminv1"
	"github.com/chancery-project/chancery/ca/document"
	"github.com/chancery-project/chancery/ca/rows"
	"github.com/chancery-project/chancery/csr"
)

const listCommand = "chancery registration list"

// CreateRegistration stores a registration, unless an equal one exists.
func (g *Registry) CreateRegistration(
	ctx context.Context, q *adminv1.CreateRegistrationRequest,
) (*adminv1.CreateRegistrationResponse, error) {
	actor, err := g.config.ActorOf(ctx)
	if err != nil {
		return nil, err
	}
	const command = "registration create"
	r, refused := g.validate(ctx, q)
	if refused != nil {
		return nil, g.failed(actor, command, refused)
	}
	id := idOf(r)
	creation := change{after: entry{Name: id, Value: r}}
	if err := g.warnOfTeams(ctx, creation); err != nil {
		return nil, g.failed(actor, command, err)
	}
	if err := access.Record(ctx, g.config.Log, actor, creation.String()); err != nil {
		return nil, err
	}
	var existing *document.Registration
	err = g.config.Rows.Change(ctx, func(tx *rows.Tx) error {
		if existing = rows.Registrations.Get(tx, id); existing != nil {
			return nil
		}
		return g.write(tx, []change{creation})
	})
	if err != nil {
		return nil, g.failed(actor, command+" "+id, err) // the ID links the refusal to the record of the attempt
	}
	if existing != nil {
		r = existing
	}
	return &adminv1.CreateRegistrationResponse{
		Registration: g.describer()(id, r), Existed: existing != nil, Warnings: g.warnings(r),
	}, nil
}

// DeleteRegistration removes a registration.
func (g *Registry) DeleteRegistration(
	ctx context.Context, q *adminv1.DeleteRegistrationRequest,
) (*adminv1.DeleteRegistrationResponse, error) {
	id := q.GetId()
	actor, err := g.config.ActorOf(ctx)
	if err != nil {
		return nil, err
	}
	command := fmt.Sprintf("registration delete %.80q", id)
	if err := access.Record(ctx, g.config.Log, actor, command); err != nil {
		return nil, err
	}
	if id == csr.MachineRegistration {
		return nil, status.Error(codes.InvalidArgument,
			"a machine's own identity cannot be deleted; use `chancery machine evict NAME`")
	}
	var deleted *document.Registration
	var warnings []string
	err = g.config.Rows.Change(ctx, func(tx *rows.Tx) (err error) {
		if deleted, err = get(tx, id); err != nil {
			return err
		}
		rows.DeleteRegistration(tx, id)
		warnings = lostPlace(tx, deleted)
		return nil
	})
	if err != nil {
		return nil, g.failed(actor, command, err)
	}
	return &adminv1.DeleteRegistrationResponse{
		Registration: g.describer()(id, deleted), Warnings: warnings,
	}, nil
}

// lostPlace warns if a deleted registration leaves its SPIFFE ID to a newer one. That happens when an admin changes a
// registration by creating another and deleting the first, which loses its place in the order.
func lostPlace(v rows.Reader, deleted *document.Registration) []string {
	for _, e := range rows.Registrations.Find(v, rows.TargetOf(deleted)) {
		if e.Value.Path == deleted.Path && e.Value.Created.After(deleted.Created) {
			return []string{fmt.Sprintf("registration %s also gives %s, but is newer, so a process with several "+
				"identities may now have another default. `chancery registration update REGISTRATION` keeps the "+
				"order", e.Name, deleted.Path)}
		}
	}
	return nil
}

// describer returns a function that describes a registration, with the number of machines that it applies to now.
func (g *Registry) describer() func(id string, r *document.Registration) *adminv1.RegistrationInfo {
	t := g.config.Rows
	now := time.Now()
	revoked := g.config.Revocations.Revoked()
	inGroup := map[string]int{} // caches the number of machines of each group
	domain := t.Document().CurrentDomain(g.config.Domain)
	return func(id string, r *document.Registration) *adminv1.RegistrationInfo {
		machines, counted := inGroup[r.Group]
		if r.Group == "" {
			if m := rows.Machines.Get(t, r.Machine); m != nil && !m.Expired(now) {
				machines = 1
			}
		} else if !counted {
			machines = rows.Machines.Count(t, rows.InGroup(r.Group), now)
			inGroup[r.Group] = machines
		}
		return &adminv1.RegistrationInfo{
			Id: id, SpiffeId: domain.URI() + r.Path, Machine: r.Machine, Group: r.Group, Selectors: r.Selectors,
			Hint: r.Hint, Created: timestamppb.New(r.Created), Machines: uint32(machines),
			DnsNames: r.DNSNames, CommonName: r.CommonName, TtlSeconds: r.TTL, JwtTtlSeconds: r.JWTTTL,
			Probes: r.Probes, KeysInMemory: r.KeysInMemory, KeyType: r.KeyType,
			Revoked: revoked.Identity(domain.URI() + r.Path),
		}
	}
}
